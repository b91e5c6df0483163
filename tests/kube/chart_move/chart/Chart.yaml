apiVersion: v2
name: consul
description: Stands in for HashiCorp's chart, whose images the tests lack. It has the same names, labels, ports and paths.
version: 0.0.0
