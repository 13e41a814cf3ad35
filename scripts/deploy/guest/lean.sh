# Prepares the root image of the trial `power`, in a chroot. Each program that a boot starts costs a second of
# emulation, so only the journal is left, and one unit does the work of udev and of a network manager.
units=/usr/lib/systemd/system
rm -f $units-generators/* $units/multi-user.target.wants/* $units/local-fs.target.wants/* /etc/systemd/system/*.wants/*
find $units/sysinit.target.wants $units/sockets.target.wants -type l ! -name 'systemd-journald*' -delete
systemctl mask timers.target
systemd-machine-id-setup

cat >/etc/systemd/system/devices.service <<'END'
[Unit]
Before=network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -ec 'modprobe -a virtio_pci virtio_blk virtio_net; mount -a; \
    ip address add ${ADDRESS}/16 dev eth0; ip link set eth0 up'
[Install]
WantedBy=multi-user.target
END
systemctl enable devices

# Only the first boot asks for this unit. After a cut, the trial has no way to help a machine.
cat >/etc/systemd/system/agent.service <<'END'
[Unit]
Wants=multi-user.target
After=devices.service
[Service]
ExecStart=/opt/paxoskv/bin/python /trial/agent.py ${ADDRESS}
END
