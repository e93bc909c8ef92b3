"""The parts of controller_twin.py. `stage` is one story's part of a cluster, and `results` says what is compared."""
