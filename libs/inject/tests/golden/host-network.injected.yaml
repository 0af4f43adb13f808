apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: node-watcher
spec:
  selector:
    matchLabels:
      app: node-watcher
  template:
    metadata:
      labels:
        app: node-watcher
    spec:
      containers:
      - image: registry.example/watcher:1
        name: watcher
      hostNetwork: true
