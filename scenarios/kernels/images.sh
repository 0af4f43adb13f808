# shellcheck shell=bash
# `guest` sources this file. It makes the disks and kernels of the guests from Debian's packages, and keeps them in a cache.

CACHE=${GUEST_CACHE:-$HOME/.cache/isthmus-guest}
# An edit of this file may change any image, so each version of the file has its own folder.
IMAGES=$CACHE/$(cksum <"${BASH_SOURCE[0]}" | cut -d' ' -f1)
declare -A SUITE_OF_KERNEL=([5.10]=bullseye [6.1]=bookworm [6.12]=trixie)
PACKAGES=systemd-sysv,udev,mount,kmod,procps,iproute2,nftables,curl,busybox-static,libnss-myhostname
# These packages need their installation scripts.
SERVER_PACKAGES=dbus,apparmor,iptables,python3,jq,openssl
NODE_PACKAGES=containerd,runc,containernetworking-plugins,ipset,ipvsadm

# cached KIND ARGUMENT... calls make_KIND in an empty folder unless the cache has its result, and prints the result's folder.
cached() (
    folder=$IMAGES/$(tr ' ' - <<<"$*")
    mkdir -p "$IMAGES"
    exec 9>"$folder.lock"
    flock 9
    if [ ! -d "$folder" ]; then
        echo "guest: making the image ${folder##*/}" >&2
        scratch=$(mktemp -d "$folder.XXXXXX")
        trap 'rm -rf --one-file-system "$scratch"' EXIT
        chmod 755 "$scratch"
        cd "$scratch" || exit
        mkdir result
        "make_$1" "${@:2}" >&2
        mv result "$folder"
    fi
    echo "$folder"
)

# make_disk FOLDER FILE writes a sparse disk with the files of a folder.
make_disk() {
    mke2fs -q -t ext4 -d "$1" "$2" 8G >/dev/null
}

install_amd64() {
    mmdebstrap --quiet --variant=essential --include="$PACKAGES,$SERVER_PACKAGES,$NODE_PACKAGES" --dpkgopt=force-unsafe-io \
        bookworm root
}

# The installation scripts would need an emulator that is registered with this machine's kernel, so the packages are only unpacked.
install_arm64() {
    mmdebstrap --quiet --variant=extract --mode=chrootless --skip=check/qemu,check/chrootless --architectures=arm64 \
        --include="$PACKAGES" --include='?essential' bookworm root
    cp root/usr/share/base-passwd/passwd.master root/etc/passwd
    cp root/usr/share/base-passwd/group.master root/etc/group
    cp root/usr/share/libc-bin/nsswitch.conf root/etc
}

# make_root ARCHITECTURE writes a disk with Debian 12, which runs /job/start after each boot.
make_root() {
    local unit units=root/etc/systemd/system
    "install_$1"
    mkdir -p root/{job,lib/modules,usr/local/bin} "$units/multi-user.target.wants"
    echo 'user:*:1000:1000::/home/user:/bin/bash' >>root/etc/passwd
    echo 'user:*:1000:' >>root/etc/group
    install -d -o 1000 -g 1000 root/home/user
    echo guest >root/etc/hostname
    echo 'nameserver 127.0.0.1' >root/etc/resolv.conf
    printf '127.0.0.1 localhost guest\n::1 localhost\n' >root/etc/hosts
    # Without an id, systemd takes each boot for the first one, and asks questions on the console.
    tr -d - </proc/sys/kernel/random/uuid >root/etc/machine-id
    cat >"$units/job.service" <<END
[Unit]
After=multi-user.target
[Service]
User=root
ExecStart=/job/start
IgnoreSIGPIPE=no
TimeoutStopSec=5
END
    ln -s ../job.service "$units/multi-user.target.wants"
    # These would only cost time. The test bed starts a containerd of its own.
    for unit in {getty,timers}.target {containerd,ipvsadm,e2scrub_reap,systemd-hwdb-update,systemd-udev-trigger}.service; do
        ln -s /dev/null "$units/$unit"
    done
    make_disk root result/disk
}

# download_kernel ARCHITECTURE SUITE unpacks a kernel and BusyBox. The lists and the packages of this machine stay as they are.
download_kernel() {
    local mirror package
    local options=(-qq -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$PWD/lists"
        -o Dir::State::Status=/dev/null -o "Dir::Cache=$PWD" -o Acquire::Languages=none -o APT::Sandbox::User=root
        -o "APT::Architecture=$1" -o "APT::Architectures=$1")
    mkdir -p lists/partial
    # shellcheck disable=SC2016  # apt expands this field.
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    : "${mirror:?apt knows no mirror of Debian. Run apt-get update on a machine with Debian}"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $2 main" >sources.list
    apt-get "${options[@]}" update
    package=$(apt-cache "${options[@]}" depends "linux-image-cloud-$1" | awk '/Depends: linux-image/ {print $2}')
    apt-get "${options[@]}" download busybox-static "$package"
    dpkg-deb --extract linux-*.deb linux
    dpkg-deb --extract busybox-*.deb busybox
}

# make_kernel ARCHITECTURE VERSION writes the kernel, a disk with its modules, and an initramfs that mounts the three disks.
make_kernel() {
    local base=$PWD/linux release drivers driver
    download_kernel "$1" "${SUITE_OF_KERNEL[$2]}"
    [ -d "$base/lib/modules" ] || base+=/usr
    release=$(ls "$base/lib/modules")
    find "$base/lib/modules" -name '*.ko.xz' -exec unxz {} +
    depmod --basedir "$base" "$release"
    drivers=$(modprobe -d "$base" -S "$release" --show-depends -a virtio_pci virtio_console virtio_blk ext4 |
        awk '$1 == "insmod" && !seen[$2]++ {print $2}')
    mkdir -p initrd/{dev,root}
    find busybox -path '*/bin/busybox' -exec cp {} initrd \;
    {
        echo '#!/busybox sh'
        echo 'set -e'
        for driver in $drivers; do
            cp "$driver" initrd
            echo "/busybox insmod /${driver##*/}"
        done
        printf '/busybox mount %s\n' '-t devtmpfs dev /dev' '-t ext4 /dev/vda /root' '-t ext4 /dev/vdb /root/lib/modules' \
            '-t ext4 /dev/vdc /root/job' '-o bind /root/job/bin /root/usr/local/bin'
        echo 'exec /busybox switch_root /root /sbin/init'
    } >initrd/init
    chmod +x initrd/init
    (cd initrd && find . | cpio --quiet --create --format newc) >result/initrd
    cp "linux/boot/vmlinuz-$release" result/vmlinuz
    make_disk "$base/lib/modules" result/disk
}
