apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: node-watcher
spec:
  selector:
    matchLabels: {app: node-watcher}
  template:
    metadata:
      labels: {app: node-watcher}
    spec:
      hostNetwork: true
      containers:
        - name: watcher
          image: registry.example/watcher:1
