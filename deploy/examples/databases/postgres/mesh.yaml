# PostgreSQL with its primary in us-east and a standby in us-west. docs/traffic/databases.md has the steps.
clusters:
  - name: us-east
  - name: us-west
  - name: eu-west
programs:
  - name: pg
    command: [sh, server]
    clusters: [us-east, us-west]
    ports: [5432/tcp]
    export: true
config: [services.yaml]
