# What `kubectl get -o yaml` writes, with a kind of somebody else's and a list in it.
apiVersion: v1
kind: List
items:
  - apiVersion: batch/v1
    kind: CronJob
    metadata: {name: nightly}
    spec:
      schedule: "0 3 * * *"
      jobTemplate:
        spec:
          template:
            spec: {restartPolicy: Never, containers: [{name: a, image: a}]}
  - {apiVersion: v1, kind: Service, metadata: {name: a}}
  - apiVersion: argoproj.io/v1alpha1
    kind: Rollout
    metadata: {name: canary}
    spec:
      template:
        spec: {containers: [{name: a, image: a}]}
  - apiVersion: apps/v1
    kind: DeploymentList
    items:
      - apiVersion: apps/v1
        kind: Deployment
        metadata: {name: inner}
        spec:
          template:
            spec: {containers: [{name: a, image: a}]}
