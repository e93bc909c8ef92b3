apiVersion: v2
name: database
description: A small chart in the shape of the well-known charts of databases
version: 1.0.0
