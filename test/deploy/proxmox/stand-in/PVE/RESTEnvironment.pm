package PVE::RESTEnvironment;

# Stands in for the source of whether this process is a task.

use v5.36;

sub is_worker ($class) {
    return $ENV{IS_TASK};
}

1;
