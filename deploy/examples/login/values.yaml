# Chart values that declare oauth2-proxy as the authorizer "login".
meshConfig:
  extensionProviders:
    - name: login
      envoyExtAuthzHttp:
        service: oauth2-proxy.login.svc.cluster.local
        port: 4180
        timeout: 10s
        includeRequestHeadersInCheck: [authorization, cookie, x-forwarded-proto]
        # The application gets the user's ID token.
        headersToUpstreamOnAllow: [authorization]
        # The browser gets the cookie of a new or refreshed session.
        headersToDownstreamOnAllow: [set-cookie]
        headersToDownstreamOnDeny: [content-type, set-cookie]
