# shellcheck shell=bash disable=SC2154  # `node` sources this file, and sets the variables.
# What the variants of `up` change in a node.

# by_family IPV4 IPV6 prints the text for each family of the cluster, with a comma between them.
by_family() {
    if has_variant ipv6-only; then
        echo "$2"
    elif has_variant dual-stack; then
        echo "$1,$2"
    else
        echo "$1"
    fi
}

# is_before MINOR tells whether the node's Kubernetes is older than 1.MINOR.
is_before() {
    local variant
    variant=$(ready_built kubernetes) && [ "$(cut -d. -f2 <<<"$variant")" -lt "$1" ]
}

replace_programs() {
    local variant
    for variant in $VARIANTS; do
        [ ! -d "$STATE/$variant/bin" ] || PATH=$STATE/$variant/bin:$PATH
    done
    # The /bin/sh of Bottlerocket exists, but runs no scripts. The test bed itself uses bash.
    ! has_variant no-shell || mount --bind /bin/false /bin/sh
    has_variant new-nft || return 0
    local libraries
    libraries=$STATE/nft/usr/lib/$(uname -m)-linux-gnu
    cat >"$directory/nft" <<END
#!/bin/bash
# The extensions of the machine's iptables do not fit these libraries.
export XTABLES_LIBDIR=$libraries/xtables
exec "$libraries"/ld-linux-*.so.? --library-path "$libraries" "$STATE/nft/usr/sbin/nft" "\$@"
END
    chmod +x "$directory/nft"
    mount --bind "$directory/nft" /usr/sbin/nft
    # An older nft crashes on this set, as on those of a firewall or of kube-proxy.
    nft 'add table inet firewall; add set inet firewall blocked { type ipv4_addr; }'
}

write_hosts() {
    {
        echo "127.0.0.1 localhost"
        has_variant ipv6-only || echo "::1 localhost"
        echo "${prefix}1 registry.test"
    } >"$directory/hosts"
    mount --bind "$directory/hosts" /etc/hosts
}

# containerd 2 would accept the old format, but the node agent must understand the format that such nodes have.
migrate_containerd_config() {
    containerd -c "$directory/containerd.toml" config migrate >"$directory/migrated.toml" &&
        mv "$directory/migrated.toml" "$directory/containerd.toml"
}

# Pods reach the other clusters with the address of their node.
configure_ipv6() {
    local other
    echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
    echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
    ip addr add "$address6/64" dev eth0 nodad
    # The node needs some route to a Service before kube-proxy's rules can translate its address.
    ip -6 route add default dev eth0
    for other in $(seq "$NODES"); do
        [ "$other" = "$node_number" ] || ip route add "$pod_network6:$other::/64" via "${address6%:*}:$other"
    done
    nft -f - <<END
table ip6 outward {
  chain postrouting {
    type nat hook postrouting priority srcnat; policy accept;
    ip6 saddr $pod_network6:$node_number::/64 ip6 daddr != $pod_network6::/32 oifname "eth0" masquerade
  }
}
END
}

start_registry() {
    mkdir -p "$directory/registries/registry.test:5000"
    printf 'server = "%s"\n[host."%s"]\n' http://registry.test:5000{,} >"$directory/registries/registry.test:5000/hosts.toml"
    [ "$node_number" = 1 ] || return 0
    # The registry accepts only bcrypt, whose salt has 22 characters.
    perl -le 'print "tester:", crypt("secret", q($2b$04$) . "." x 22)' >"$directory/htpasswd"
    cat >"$directory/registry.yaml" <<END
version: 0.1
http: {addr: ":5000"}
storage: {filesystem: {rootdirectory: $directory/registry}}
auth: {htpasswd: {realm: test, path: $directory/htpasswd}}
END
    supervise docker-registry serve "$directory/registry.yaml"
}

# enter_cgroup_namespace ARGUMENTS... starts `node` again, with the node's own cgroup as the root of all that it sees.
# The node ends if a step fails, because its systemd would otherwise manage the cgroups of the machine.
enter_cgroup_namespace() {
    if [ -z "${HAS_CGROUP_NAMESPACE:-}" ]; then
        create_cgroups
        echo $$ >"/sys/fs/cgroup/$CGROUP/$node/cgroup.procs" || exit
        HAS_CGROUP_NAMESPACE=1 exec unshare --cgroup "$0" "$@"
    fi
    umount --lazy /sys/fs/cgroup || exit
    mount -t cgroup2 cgroup2 /sys/fs/cgroup || exit
    # A cgroup that has processes cannot give controllers to its children.
    mkdir -p /sys/fs/cgroup/init.scope
    echo $$ >/sys/fs/cgroup/init.scope/cgroup.procs || exit
}

# The machine's systemd would not understand the process ids of the node. The node's systemd sees none of the machine's units.
become_systemd() {
    mkdir -p /run/systemd/{system,no-generators}
    printf '[Unit]\nAllowIsolate=yes\n' >/run/systemd/system/node.target
    exec env -i container=testbed SYSTEMD_UNIT_PATH=/run/systemd/transient:/run/systemd/system.control:/run/systemd/system \
        SYSTEMD_GENERATOR_PATH=/run/systemd/no-generators /lib/systemd/systemd --unit=node.target --log-target=console
}

start_enforcer() {
    local has_ipv6=false
    local -x PATH=$BED/variants/enforcer-bin:$PATH
    ! has_variant dual-stack || has_ipv6=true
    # The enforcer saves and restores the whole table `filter`, which would lose the chains that kube-proxy is just adding.
    if has_variant iptables; then
        until iptables -t nat -S KUBE-MARK-MASQ &>/dev/null; do sleep 0.5; done
        while $has_ipv6 && ! ip6tables -t nat -S KUBE-MARK-MASQ &>/dev/null; do sleep 0.5; done
    fi
    supervise enforcer --kubeconfig="$pki/admin.kubeconfig" --hostname-override="$node" --enable-ipv6="$has_ipv6" \
        --master="$api_server" --service-cluster-ip-range="$services"
}
