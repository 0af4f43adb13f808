"""The ways in which a standby differs from its home, by mistake or on purpose."""

from scenarios.readiness.kinds import admission, dependencies, guards, routes, tokens, visitors

ALL = [*admission.kinds, *dependencies.kinds, *guards.kinds, *routes.kinds, *tokens.kinds, *visitors.kinds]
