"""The zone as checkers see it: `isthmus check`, and Zonemaster."""

import json
import subprocess

from scenarios.harness import PATIENCE, Failed, JsonObject
from scenarios.kubernetes.resolvers import PARENT, PARENT_SERVER, ZONE, delegation
from scenarios.public_dns.shop import INGRESSES, Shop

# Zonemaster's warnings about the test's network, whose addresses are on loopback, and have neither an AS nor reverse names.
OF_THE_NETWORK = {"NAMESERVER_IP_PRIVATE_NETWORK", "NAMESERVER_IP_WITHOUT_REVERSE", "EMPTY_ASN_SET", "ERROR_ASN_DATABASE"}


def check_with(shop: Shop, records: list[str]) -> list[JsonObject]:
    """Returns the findings about the zone while the parent has these records."""
    with shop.resolvers.running(records):
        command = shop.resolvers.with_resolver(*shop.command("check", "-o", "json"))
        output = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False).stdout
    return [finding for finding in json.loads(output) if finding["what"] == "Public DNS"]


def checked(shop: Shop) -> str:
    printed = [line for finding in check_with(shop, []) for line in finding.get("lines", "").splitlines()[1:]]
    if printed != delegation(INGRESSES):
        raise Failed(f"check prints other records than the manual: {printed}")
    stale = [f"{ZONE}. NS old.{PARENT}.", f"old.{PARENT}. A {PARENT_SERVER}"]
    moved = [record.replace(INGRESSES["us-west"], "127.9.9.9") for record in printed]
    for records, severity, words in [
        (printed, "ok", "3 name servers"),
        (printed[1:], "warning", "lacks eu-west"),
        (printed + stale, "error", f"also delegated to old.{PARENT}"),
        (moved, "error", "does not answer on port 53"),
    ]:
        findings = check_with(shop, records)
        if [(finding["severity"], words in finding["why"]) for finding in findings] != [(severity, True)]:
            raise Failed(f"check should say {words!r}: {findings}")
    return "check prints the records, accepts them, and names a missing, a stale and a moved name server"


def zonemaster(shop: Shop) -> str:
    command = ["zonemaster-cli", "--no-ipv6", "--no-progress", "--raw", "--level=INFO", f"--hints={shop.resolvers.hints}", ZONE]
    with shop.resolvers.running(delegation(INGRESSES)):
        ran = subprocess.run(shop.resolvers.with_resolver(*command), capture_output=True, text=True, timeout=900, check=True)
    (shop.folder / "zonemaster.log").write_text(ran.stdout)
    # Each line has a time, a level, and `MODULE:CASE:TAG`.
    messages = [line.split() for line in ran.stdout.splitlines()]
    tags = {(words[1], words[2].rpartition(":")[2]) for words in messages if len(words) > 2}
    faults = {tag for level, tag in tags if level not in ("INFO", "NOTICE")} - OF_THE_NETWORK
    if faults or not {"EDNS0_SUPPORT", "NO_RECURSOR", "CASE_QUERIES_RESULTS_OK"} <= {tag for _, tag in tags}:
        raise Failed(f"Zonemaster finds {sorted(faults)}, or has not asked the name servers; see zonemaster.log")
    return f"{len(messages)} messages, and no warning but those about loopback addresses"
