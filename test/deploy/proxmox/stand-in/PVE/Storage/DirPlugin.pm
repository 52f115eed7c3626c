package PVE::Storage::DirPlugin;

# Stands in for the base class of the plugin. It has the methods that the plugin and the tests call, with the arguments
# of storage API 15, for disk images only. Like the real class, it opens an image to find its size, and takes no locks.

use v5.36;

use File::Basename qw(dirname);
use File::Path qw(make_path);
use JSON::PP qw(decode_json);

my %registry = (plugins => {});

sub private ($class) {
    return \%registry;
}

sub check_config ($class, $storeid, $config, $create, @) {
    my $options = $class->options();
    for my $name (keys $config->%*) {
        die "unexpected property '$name'\n" if !$options->{$name};
        die "can't change '$name'\n" if !$create && $options->{$name}->{fixed};
    }
    return { $config->%*, type => $class->type() };
}

# As (content type, name, owner, template's name, template's owner, is a template, format).
sub parse_volname ($class, $volname) {
    my ($base_owner, $base, $owner, $name, $format) = $volname =~ m{\A(?:(\d+)/([^/]+)/)?(\d+)/([^/]+[.](\w+))\z}
        or die "bad volume name '$volname'\n";
    return ('images', $name, $owner, $base, $base_owner, scalar($name =~ /\Abase-/), $format);
}

sub get_subdir ($class, $scfg, $type) {
    return "$scfg->{path}/$type";
}

sub filesystem_path ($class, $scfg, $volname, @) {
    my ($type, $name, $owner) = $class->parse_volname($volname);
    my $path = join q{/}, $class->get_subdir($scfg, $type), $owner // (), $name;
    return wantarray ? ($path, $owner, $type) : $path;
}

my sub file ($class, $scfg, $volname) {
    return scalar $class->filesystem_path($scfg, $volname);
}

my sub qemu_img (@arguments) {
    open my $pipe, q{-|}, 'qemu-img', @arguments or die "qemu-img: $!\n";
    my $output = join q{}, readline $pipe;
    close $pipe or die "qemu-img @arguments: failed\n";
    return $output;
}

my sub preallocation ($scfg, $format) {
    return 'preallocation=' . ($scfg->{preallocation} // ($format eq 'qcow2' ? 'metadata' : 'off'));
}

my sub move ($class, $scfg, $from, $to) {
    make_path(dirname(file($class, $scfg, $to)));
    rename file($class, $scfg, $from), file($class, $scfg, $to) or die "rename: $!\n";
    return $to;
}

sub activate_storage ($class, $storeid, $scfg, $cache) {
    make_path(map { $class->get_subdir($scfg, $_) } keys $class->plugindata()->{content}->[1]->%*);
    return;
}

sub activate_volume ($class, $storeid, $scfg, $volname, @) {
    die "volume '$volname' does not exist\n" if !-e file($class, $scfg, $volname);
    return;
}

sub alloc_image ($class, $storeid, $scfg, $owner, $format, $name, $kibibytes) {
    my $path = file($class, $scfg, "$owner/$name");
    make_path(dirname($path));
    if ($format eq 'raw') {
        open my $image, '>', $path or die "$path: $!\n";
        truncate $image, $kibibytes * 1024 or die "$path: $!\n";
        close $image;
    } else {
        qemu_img('create', '-f', $format, '-o', preallocation($scfg, $format), $path, "${kibibytes}K");
    }
    return "$owner/$name";
}

sub volume_size_info ($class, $scfg, $storeid, $volname, @) {
    my $info = decode_json(qemu_img('info', '--force-share', '--output=json', file($class, $scfg, $volname)));
    return wantarray ? $info->@{qw(virtual-size format actual-size backing-filename)} : $info->{'virtual-size'};
}

sub volume_resize ($class, $scfg, $storeid, $volname, $bytes, $running, @) {
    my $format = ($class->parse_volname($volname))[6];
    my @options = ('-f', $format, q{--} . preallocation($scfg, $format));
    qemu_img('resize', @options, file($class, $scfg, $volname), $bytes) if !$running;
    return;
}

sub free_image ($class, $storeid, $scfg, $volname, @) {
    unlink file($class, $scfg, $volname) or die "unlink: $!\n";
    return;
}

sub create_base ($class, $storeid, $scfg, $volname) {
    return move($class, $scfg, $volname, $volname =~ s{/vm-}{/base-}r);
}

sub rename_volume ($class, $scfg, $storeid, $volname, $owner, $name) {
    return "$storeid:" . move($class, $scfg, $volname, "$owner/$name");
}

sub clone_image ($class, $scfg, $storeid, $base, $owner, @) {
    my $volname = "$base/$owner/vm-$owner-disk-0.qcow2";
    my $path = file($class, $scfg, $volname);
    make_path(dirname($path));
    qemu_img(qw(create -f qcow2 -b), "../$base", '-F', ($class->parse_volname($base))[6], $path);
    return $volname;
}

1;
