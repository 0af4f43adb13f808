# A shop in two regions, and its customers in a third. Start it with `isthmus up -f mesh.yaml`.
clusters:
  - name: us-east
  - name: us-west
  - name: eu-west
programs:
  - name: shop
    clusters: [us-west, eu-west]
    command: [python3, -m, http.server, "8000"]
    ports: [8000/http]
    export: true
  - name: customer
    clusters: [us-east]
    command: [sh, -c, "while sleep 0.1; do curl -fsS -o /dev/null $SHOP; done"]
    env:
      SHOP: http://shop.default.svc.clusterset.local:8000/
config:
  - policy.yaml
