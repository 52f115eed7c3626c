package PVE::Storage::Custom::Corral::ImageLock;

# A cluster-wide lock on an image file. Proxmox's qemu takes none: its patch "block/file: change locking default to off"
# disables image locking, and a storage plugin may not enable it ($allowed_qemu_blockdev_options in PVE/Storage.pm).
#
# A daemon holds the lock (hold-lock.pl).

use v5.36;

use PVE::Storage::Custom::Corral::Daemon;

sub process_name () {
    return 'corral-pve-lock';
}

sub new ($class, $file, $fifo) {
    return bless { file => $file, holder => PVE::Storage::Custom::Corral::Daemon->new($fifo) }, $class;
}

sub is_held ($self) {
    return $self->{holder}->is_running();
}

sub path ($self) {
    return $self->{file};
}

sub held_path ($self) {
    return $self->is_held() ? $self->{file} : ();
}

sub opened_as ($self) {
    return $self->{file};
}

sub acquire ($self, $mode) {
    $self->{holder}->start("Lock on $self->{file}", 'hold-lock.pl', process_name(), $self->{file}, $mode);
    return;
}

sub release ($self) {
    $self->{holder}->stop();
    return;
}

1;
