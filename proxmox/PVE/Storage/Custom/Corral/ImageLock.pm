package PVE::Storage::Custom::Corral::ImageLock;

# A cluster-wide lock on an image file. Proxmox's qemu takes none: its patch "block/file: change locking default to off"
# disables image locking, and a storage plugin may not enable it ($allowed_qemu_blockdev_options in PVE/Storage.pm).
#
# A small process holds the lock (hold-lock.pl). It reads from a FIFO, so the FIFO has a reader exactly as long as that
# process lives, and a byte ends it.

use v5.36;

use Fcntl qw(O_NONBLOCK O_RDWR O_WRONLY);
use File::Basename qw(dirname);
use POSIX qw(mkfifo);
use Time::HiRes qw(sleep);

use PVE::Storage::Custom::Corral::Process qw(run in_own_scope);

my $HOLDER = dirname(__FILE__) . '/hold-lock.pl';

sub process_name () {
    return 'corral-pve-lock';
}

sub new ($class, $file, $fifo) {
    return bless { file => $file, fifo => $fifo }, $class;
}

my sub connect_to_holder ($self) {
    sysopen my $fifo, $self->{fifo}, O_WRONLY | O_NONBLOCK or return;
    return $fifo;
}

sub is_held ($self) {
    return defined scalar connect_to_holder($self);
}

sub path ($self) {
    return $self->{file};
}

sub opened_as ($self) {
    return $self->{file};
}

sub acquire ($self, $mode) {
    mkfifo($self->{fifo}, oct 600) or $!{EEXIST} or die "$self->{fifo}: $!\n";
    sysopen my $fifo, $self->{fifo}, O_RDWR or die "$self->{fifo}: $!\n";
    my @holder = ('/usr/bin/perl', $HOLDER, process_name(), $self->{file}, $mode);
    run($fifo, in_own_scope("Lock on $self->{file}", [], @holder));
    return;
}

sub release ($self) {
    my $fifo = connect_to_holder($self) or return;
    local $SIG{PIPE} = 'IGNORE';
    syswrite $fifo, "\n";
    sleep 0.01 while $self->is_held();
    return;
}

1;
