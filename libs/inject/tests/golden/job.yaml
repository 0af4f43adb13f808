apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
spec:
  template:
    spec:
      restartPolicy: Never
      initContainers:
        - name: wait-for-database
          image: registry.example/wait:2
          args: [--for, database.shop:5432]
      containers:
        - name: migrate
          image: registry.example/migrate:7
