package PVE::Storage::Custom::Corral::Mapping;

# A raw disk as a block device of this host (corral-map(8)). Only one host can map a file, unless it asks to share it.

use v5.36;

use Cwd qw(realpath);
use JSON::PP qw(decode_json);

use PVE::Storage::Custom::Corral::Process qw(attempt run);
use PVE::Storage::Custom::Corral::Space qw(fill_holes);

sub new ($class, $file) {
    return bless { file => $file }, $class;
}

# The device if the file is mapped here, or else the file. The listing fails if any mount of the host does not reply,
# but still has the others. A wrong "not mapped" is safe, because Corral refuses all access to a mapped file.
sub path ($self) {
    my (undef, $listing) = attempt(qw(corral map --list --json));
    for my $map ($listing ? decode_json($listing)->{maps}->@* : ()) {
        utf8::encode(my $file = $map->{file});
        return $1 if $file eq $self->{file} && $map->{device} =~ m{\A(/dev/mapper/[\w-]+)\z};
    }
    return $self->{file};
}

sub held_path ($self) {
    my $path = $self->path();
    return $path ne $self->{file} ? $path : ();
}

sub is_held ($self) {
    return $self->path() ne $self->{file};
}

# The name that /proc shows for an open descriptor.
sub opened_as ($self) {
    my $path = $self->path();
    return $path eq $self->{file} ? $path : realpath($path) // $path;
}

sub acquire ($self, $mode) {
    my $file = $self->{file};
    my @map = (qw(corral map --on-loss wait), $mode eq 'shared' ? '--shared' : (), $file);
    my ($mapped, undef, $error) = attempt(@map);
    return if $mapped;
    die "$file is in use on another host; is the guest running there?\n" if $error =~ /another node has it mapped/;
    die $error if $error !~ /has a hole/;

    # Not at the disk's creation, which runs under a cluster lock that expires after 60 s. Zeroing can take longer.
    fill_holes($file, sub { run(@map) });
    return;
}

# By its device, which works while the node is fenced too.
sub release ($self) {
    run(qw(corral unmap), $self->path());
    return;
}

sub grow ($self, $bytes) {
    run(qw(corral map --grow), $bytes, $self->{file});
    return;
}

1;
