terraform {
  required_providers {
    kubernetes = { source = "registry.terraform.io/hashicorp/kubernetes" }
  }
}

variable "replicas" { type = number }

resource "kubernetes_secret_v1" "app" {
  metadata {
    name      = "app"
    namespace = "tofu"
  }
  data = { replicas = var.replicas }
}

resource "kubernetes_deployment_v1" "app" {
  metadata {
    name      = "app"
    namespace = "tofu"
  }
  spec {
    replicas = var.replicas
    selector { match_labels = { app = "app" } }
    template {
      metadata { labels = { app = "app" } }
      spec {
        container {
          name  = "app"
          image = "programs.test/workload:1"
          env_from {
            secret_ref { name = kubernetes_secret_v1.app.metadata[0].name }
          }
        }
      }
    }
  }
}

# This resource reads the OpenAPI document, and uses server-side apply.
resource "kubernetes_manifest" "service" {
  manifest = {
    apiVersion = "v1"
    kind       = "Service"
    metadata   = { name = "app", namespace = "tofu" }
    spec       = { selector = { app = "app" }, ports = [{ port = 80 }] }
  }
}
