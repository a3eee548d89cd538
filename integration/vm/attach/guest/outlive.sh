# Uses two file systems on two volumes while the gateways fail in every way. The test prepends the
# variable rounds: the number of rounds, or 0 for one round without the slow faults.

written() { awk '{n += $5} END {print n}' /sys/block/nbd0/stat /sys/block/nbd1/stat; }

# amid NAME COMMAND...: writes each block of a file once on both file systems, runs COMMAND
# halfway through, and reads everything back. Prints the longest write of each, in microseconds.
amid() {
  name=$1; shift
  before=$(written)
  fio --output-format=terse --terse-version=3 --rw=randwrite --bs=4k --size=4m --direct=1 --ioengine=libaio --iodepth=4 \
    --randrepeat=0 --verify=crc32c --verify_fatal=1 --do_verify=1 \
    --name=ext4 --directory=/mnt/ext4 --name=xfs --directory=/mnt/xfs > /tmp/fio.out 2>&1 &
  fio=$!
  until [ "$(written)" -gt $((before + 100)) ]; do
    kill -0 $fio || { cat /tmp/fio.out; fail "fio has written nothing"; }
  done
  "$@"
  wait $fio || { cat /tmp/fio.out; fail "fio has failed during $name"; }
  grep '^3;' /tmp/fio.out | cut -d';' -f3,56 | while IFS=';' read -r fs longest; do
    echo "@@ longest $name $fs $longest"
  done
  sound
}

helpers_die() { # and each is started again, as systemd does it
  kill -9 $(pidof sextant)
  ask restart "$gateway"
  sextant attach ext4 --gateway $gateways & ext4=$!
  sextant attach xfs --gateway $gateways
  wait $ext4
}

size=320
grow() {
  size=$((size + 64))
  ask resize ext4/--size/${size}MiB
  ask resize xfs/--size/${size}MiB
}
room() { df -k /mnt/$1 | awk 'END {print $(NF - 4)}'; }
file_systems_grow() {
  for disk in nbd0 nbd1; do
    until [ "$(cat /sys/block/$disk/size)" = $((size * 2048)) ]; do sleep 0.1; done
    until [ "$(cat /sys/block/$disk/queue/read_ahead_kb)" = 2048 ]; do sleep 0.1; done
  done
  ext4=$(room ext4) xfs=$(room xfs)
  resize2fs /dev/nbd0
  echo "== ext4 has grown"
  xfs_growfs /mnt/xfs > /dev/null
  echo "== xfs has grown"
  [ "$(room ext4)" -gt $((ext4 + 50000)) ] && [ "$(room xfs)" -gt $((xfs + 50000)) ] || fail "the file systems have not grown"
}

check() {
  umount /mnt/ext4 /mnt/xfs
  e2fsck -f -n /dev/nbd0
  xfs_repair -n /dev/nbd1 > /tmp/repair 2>&1 || { cat /tmp/repair; fail "xfs_repair finds errors"; }
}
use() {
  sextant attach ext4 nbd0 --gateway $gateways --mkfs ext4 --mount /mnt/ext4
  sextant attach xfs nbd1 --gateway $gateways --mkfs xfs --mount /mnt/xfs
}

round() { # round [all]
  grow
  if [ "${1:-}" = all ]; then
    amid restart ask restart "$(via ext4)"
    heal
    amid cut ask cut "$(via xfs)"
    heal
    amid silence ask silence "$(via ext4)"
    amid growth file_systems_grow
    heal
  fi
  gateway=$(via xfs)
  amid helper helpers_die
  heal
  amid failover ask kill "$(via ext4)"
  heal
  [ "${1:-}" = all ] || file_systems_grow
  check
}

ask create ext4/--size/${size}MiB/--pg-size/64MiB
ask create xfs/--size/${size}MiB/--pg-size/64MiB
mkdir /mnt/ext4 /mnt/xfs
use
if [ "$rounds" = 0 ]; then
  round
  echo "== an XFS is mounted beside one with the same UUID"
  for disk in nbd0 nbd1; do mkfs.xfs -q -f -m uuid=5e7a3c1e-8d20-4b6f-9a11-2f0c64d7be35 /dev/$disk; done
  mount /dev/nbd1 /mnt/xfs
  if mount /dev/nbd0 /mnt/ext4; then fail "it takes no option: this shows nothing"; fi
  sextant attach ext4 --mount /mnt/ext4 2> /tmp/said
  grep "has the same UUID as the one on /mnt/xfs" /tmp/said
  umount /mnt/ext4 /mnt/xfs
fi
n=0
while [ $n -lt "$rounds" ]; do
  n=$((n + 1))
  began=$(cut -d. -f1 /proc/uptime)
  round all
  use
  echo "@@ round $n took $(($(cut -d. -f1 /proc/uptime) - began)) s"
done
