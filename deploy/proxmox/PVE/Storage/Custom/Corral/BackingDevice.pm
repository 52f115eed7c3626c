package PVE::Storage::Custom::Corral::BackingDevice;

# Finds the filesystem of a loop device's backing file. Only an ioctl reports it, and that hangs with the filesystem
# (vfs_getattr() in loop_get_status(), drivers/block/loop.c). So a detached process asks, and stores the reply under
# /run. The status polls have usually done so before a guard needs the reply.

use v5.36;

use Exporter qw(import);

use PVE::Storage::Custom::Corral::Process qw(lines_of run_detached);

our @EXPORT_OK = qw(backing_device_of);

# From include/uapi/linux/loop.h.
my ($LOOP_GET_STATUS64, $LOOP_INFO64_BYTES) = (0x4C05, 232);

# The wait delays a guard's kill.
my $WAIT_SECONDS = 0.25;

# This number changes with the backing file.
my sub sequence_of ($name) {
    return join q{}, lines_of("/sys/block/$name/diskseq");
}

my sub store ($name, $link) {
    my ($sequence, $info) = (sequence_of($name), "\0" x $LOOP_INFO64_BYTES);
    open my $loop, '<', "/dev/$name" or return;
    ioctl $loop, $LOOP_GET_STATUS64, $info or return;
    close $loop;

    # See new_encode_dev() in include/linux/kdev_t.h.
    my $number = unpack 'Q', $info;
    my $device = join q{:}, ($number >> 8) & 0xfff, ($number & 0xff) | ($number >> 20 << 8);
    my ($text) = "$sequence $device" =~ /\A(\d+ \d+:\d+)\z/ or return;
    unlink $link;
    symlink $text, $link;
    return;
}

my sub stored ($name, $link) {
    my ($sequence, $device) = split q{ }, readlink($link) // return;
    return $sequence eq sequence_of($name) ? $device : undef;
}

# MAJOR:MINOR for a name such as "loop0", or undef while it is unknown.
sub backing_device_of ($name) {
    my $link = "/run/corral-pve/.$name";
    my $ask = sub { stored($name, $link) // store($name, $link) };
    my $has_reply = stored($name, $link) || eval { run_detached("$link.lock", $WAIT_SECONDS, $ask) };
    return $has_reply ? stored($name, $link) : undef;
}

1;
