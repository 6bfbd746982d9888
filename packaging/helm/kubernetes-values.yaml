# The values from which `scripts/check-chart --write` renders docker/kubernetes.yaml. Running clusters depend on each of them.
clusterId: Bb0hlNFHSCS2Yc7p-QN8ew
selectorLabels:
  app: ottla
controllers:
  quorum: static
serviceAccount:
  create: false
networkPolicy:
  allow: namespace
