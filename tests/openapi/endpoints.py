"""The endpoints that the tests of `/openapi.json` leave out."""

NOT_FUZZED = [
    # The member would connect to generated addresses.
    "/api/acme/enable",
    "/api/cluster/member/add",
    "/api/cluster/member/replace",
    "/api/webhook/set",
    # These responses never end.
    "/api/upstream/watch",
    "/api/config/watch",
    # Always 501.
    "/api/tools/email/_send",
]
