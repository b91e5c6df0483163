# For the scripts that build a release: they source this file.

export LC_ALL=C
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
chart=$root/charts/consulcluster-operator

# Ends the script with the first line of its description.
usage() {
    sed -n '2p' "$0" | cut -c3- >&2
    exit 2
}

# target_of ARCHITECTURE: Rust's name for static programs of the machines that Debian calls amd64 or arm64.
target_of() {
    case $1 in
    amd64) echo x86_64-unknown-linux-musl ;;
    arm64) echo aarch64-unknown-linux-musl ;;
    *)
        echo "the architecture is amd64 or arm64, not $1" >&2
        return 1
        ;;
    esac
}

# mac_target_of ARCHITECTURE: Rust's name for Macs with that architecture.
mac_target_of() {
    local linux
    linux=$(target_of "$1") && echo "${linux%%-*}-apple-darwin"
}

# Writes stdin to stdout with the images of $REGISTRY, such as ghcr.io/me, instead of the chart's defaults.
with_registry() {
    sed "s|$(default_registry)/|${REGISTRY:-$(default_registry)}/|g"
}

default_registry() {
    sed -n 's|^  repository: \(.*\)/operator$|\1|p' "$chart/values.yaml"
}

# The time of all files in archives and packages, so that the same sources make the same release.
set_date() {
    export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct)}
}

# pack FILE FOLDER: packs a folder under its name.
pack() {
    set_date
    tar --create --directory "$(dirname "$2")" --format=ustar --sort=name --mtime="@$SOURCE_DATE_EPOCH" \
        --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX "$(basename "$2")" | gzip -9 --no-name >"$1"
}

# completions PROGRAM FOLDER: writes the completion files of a program, with the names that the shells look for.
completions() {
    mkdir -p "$2"
    sed "s/PROGRAM/$1/g" "$root/deploy/completion/bash" >"$2/$1.bash"
    sed "s/PROGRAM/$1/g" "$root/deploy/completion/fish" >"$2/$1.fish"
    sed "s/PROGRAM/$1/g" "$root/deploy/completion/zsh" >"$2/_$1"
}
