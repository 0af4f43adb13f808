# A planted cost for `--apply`: the sidecars must exceed their bounds for http1 and http2, and no other count its bound.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: counted, namespace: bookinfo}
spec:
  hosts: [counted.bookinfo.svc.clusterset.local]
  http:
    - route:
        - destination: {host: counted.bookinfo.svc.clusterset.local}
      headers:
        request:
          set: {x-a: a, x-b: b, x-c: c, x-d: d, x-e: e, x-f: f, x-g: g, x-h: h}
        response:
          set: {x-a: a, x-b: b, x-c: c, x-d: d, x-e: e, x-f: f, x-g: g, x-h: h}
