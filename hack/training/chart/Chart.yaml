apiVersion: v2
name: shop
description: A usual application for hack/training/run
version: 1.0.0
