// corral-csi: the CSI driver for Kubernetes. See docs/man/corral-csi.8.
#include <array>
#include <cstdlib>
#include <filesystem>

#include <fcntl.h>
#include <getopt.h>
#include <sys/resource.h>
#include <sys/stat.h>

#include "base/parse_number.h"
#include "base/process/signal_set.h"
#include "deploy/csi/bind_mount.h"
#include "deploy/csi/chap_logins.h"
#include "deploy/csi/claim_list.h"
#include "deploy/csi/driver.h"
#include "deploy/csi/keeper_process.h"
#include "deploy/csi/monitor/monitor.h"
#include "deploy/csi/shared_log.h"
#include "deploy/csi/shutdown.h"
#include "deploy/csi/upkeep.h"
#include "dlm/cluster/program_version.h"

namespace corral::csi {

namespace {

constexpr const char* kDriverUsage = R"(Usage: corral-csi --node NAME --volumes FILE [OPTION...]
       corral-csi claims [--json | --manifests] [--volume NAME] [--storage-class NAME] MOUNTPOINT
       corral-csi monitor --volumes FILE --sockets DIRECTORY [--evict]
The CSI driver for Kubernetes. More: man corral-csi
  --node NAME               this node's name in Kubernetes
  --volumes FILE            the volumes, in JSON
  --host-pid PID            work in the namespaces and cgroups of this process (1 in a pod with hostPID)
  --kubelet-directory PATH  kubelet's root directory on the host (/var/lib/kubelet)
  --state-directory PATH    for the tools, the mounts and the controller's socket (/var/lib/corral-csi)
  --health-port PORT        reply to kubelet's readiness probe on this port of 127.0.0.1
  --report-address ADDRESS  serve the monitor on that port of this address
  --metrics                 serve the mounts' metrics there too
  --evictable               let the monitor evict this node's pods while it is fenced
  --upgrade-mounts          switch running mounts to this driver's mount.corral
  --version
)";

struct DriverOptions {
  std::string node;
  std::string volumes_file;
  pid_t host_pid = 0;
  std::string kubelet_directory = "/var/lib/kubelet";
  std::string state_directory = "/var/lib/corral-csi";
  HttpOptions http;
  bool is_evictable = false;
  bool upgrade_mounts = false;
};

[[noreturn]] void exit_with_usage(std::string_view problem) {
  fmt::print(stderr, "{}{}", problem, kDriverUsage);
  std::exit(2);
}

DriverOptions parse_driver_options(int argc, char** argv) {
  constexpr std::array<option, 13> kOptions{{{"node", required_argument, nullptr, 'n'},
                                             {"volumes", required_argument, nullptr, 'v'},
                                             {"host-pid", required_argument, nullptr, 'p'},
                                             {"kubelet-directory", required_argument, nullptr, 'k'},
                                             {"state-directory", required_argument, nullptr, 's'},
                                             {"health-port", required_argument, nullptr, 'r'},
                                             {"report-address", required_argument, nullptr, 'a'},
                                             {"metrics", no_argument, nullptr, 'm'},
                                             {"evictable", no_argument, nullptr, 'e'},
                                             {"upgrade-mounts", no_argument, nullptr, 'u'},
                                             {"version", no_argument, nullptr, 'V'},
                                             {"help", no_argument, nullptr, 'h'},
                                             {}}};
  DriverOptions options;
  for (int letter = 0; (letter = getopt_long(argc, argv, "hV", kOptions.data(), nullptr)) != -1;) {
    switch (letter) {
      case 'n':
        options.node = optarg;
        break;
      case 'v':
        options.volumes_file = optarg;
        break;
      case 'p':
        options.host_pid = static_cast<pid_t>(parse_number<std::uint32_t>(optarg).value_or(0));
        if (options.host_pid <= 0) exit_with_usage("corral-csi: --host-pid needs a process ID\n");
        break;
      case 'k':
        options.kubelet_directory = optarg;
        break;
      case 's':
        options.state_directory = optarg;
        break;
      case 'r':
        options.http.port = parse_number<std::uint16_t>(optarg).value_or(0);
        if (options.http.port == 0) exit_with_usage("corral-csi: --health-port needs a port from 1 to 65535\n");
        break;
      case 'a':
        options.http.report_address = optarg;
        break;
      case 'm':
        options.http.metrics = true;
        break;
      case 'e':
        options.is_evictable = true;
        break;
      case 'u':
        options.upgrade_mounts = true;
        break;
      case 'V':
        fmt::print("corral-csi {}\n", cluster::release_version());
        std::exit(0);
      case 'h':
        fmt::print("{}", kDriverUsage);
        std::exit(0);
      default:
        exit_with_usage("");
    }
  }
  if (optind != argc) exit_with_usage("corral-csi: there are no arguments besides the options\n");
  if (options.node.empty() || options.volumes_file.empty())
    exit_with_usage("corral-csi: --node and --volumes are required\n");
  if (options.node.find_first_of(", \t\n") != std::string::npos)
    exit_with_usage("corral-csi: a node name cannot contain a comma or a space\n");
  if (!options.kubelet_directory.starts_with('/') || !options.state_directory.starts_with('/'))
    exit_with_usage("corral-csi: the directories must be absolute paths\n");
  if ((options.http.metrics && options.http.report_address.empty()) ||
      (!options.http.report_address.empty() && options.http.port == 0))
    exit_with_usage("corral-csi: --metrics needs --report-address, and that needs --health-port\n");
  return options;
}

Result<FileDescriptor> open_own_directory() {
  std::error_code error;
  const std::filesystem::path directory = std::filesystem::read_symlink("/proc/self/exe", error).parent_path();
  FileDescriptor opened(open(directory.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (!opened) return fail_errno("opening the directory of corral-csi");
  return opened;
}

/// The mounts inherit the environment and the limits, which should be a host's and not a container's.
void reset_process() {
  clearenv();
  setenv("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", 1);
  umask(022);
  if (rlimit files{}; getrlimit(RLIMIT_NOFILE, &files) == 0) {
    files.rlim_cur = files.rlim_max;
    setrlimit(RLIMIT_NOFILE, &files);
  }
}

/// The sidecars' socket lacks the node service, so their pod cannot mount anything over the host's directories.
/// Returns the socket that makes kubelet register the driver.
Result<std::string> serve_sockets(Driver& driver, const DriverOptions& options) {
  if (options.http.port != 0) TRY_VOID(serve_http(driver, options.http));
  const std::string& kubelet = options.kubelet_directory;
  const std::string registry = kubelet + "/plugins_registry";
  if (access(registry.c_str(), F_OK) != 0)
    return fail_errno("--kubelet-directory must name kubelet's root directory on the host: {}", registry);
  const std::string plugin = fmt::format("{}/plugins/{}", kubelet, kDriverName);
  std::error_code error;
  std::filesystem::create_directories(plugin, error);
  const auto with_identity = [&driver](Methods methods) {
    methods.merge(identity_service(driver.health));
    return methods;
  };
  const std::string endpoint = plugin + "/csi.sock";
  std::string registration = fmt::format("{}/{}-reg.sock", registry, kDriverName);
  Methods controller = controller_service(driver);
  controller.merge(snapshot_service(driver));
  TRY_VOID(serve_grpc(driver.host.path("controller/csi.sock"), with_identity(std::move(controller)), driver.log,
                      &driver.health.step_downs()));
  TRY_VOID(serve_monitor(driver));
  TRY_VOID(serve_grpc(endpoint, with_identity(node_service(driver)), driver.log));
  TRY_VOID(serve_grpc(registration, registration_service(endpoint, driver.log), driver.log));
  return registration;
}

/// Every request can be repeated after a crash, so the driver does not wait for its threads when it exits. They use
/// the driver to the end, and no destructor may run.
[[noreturn]] void serve_until_signal(Driver& driver, const DriverOptions& options) {
  const sigset_t signals = signal_set({SIGTERM, SIGINT});
  pthread_sigmask(SIG_BLOCK, &signals, nullptr);
  driver.health.watch(driver.volumes, driver.log);
  const Result<std::string> registration = serve_sockets(driver, options);
  if (!registration) {
    driver.log.error("{}", registration.error().describe());
    _exit(1);
  }
  for (auto& [name, volume] : driver.volumes)
    start_upkeep(driver, volume, {options.kubelet_directory, options.upgrade_mounts});
  driver.log.info("version {} is serving on node {}", cluster::release_version(), driver.node);
  for (int received = 0; sigwait(&signals, &received) != 0;) {
  }
  unlink(registration->c_str());
  _exit(0);
}

/// Returns only if the driver cannot start.
Result<> run_driver(const DriverOptions& options, const Logger& log) {
  TRY(std::vector<VolumeSettings> volumes, read_volumes(options.volumes_file));
  TRY(const ChapLogins logins, ChapLogins::read(volumes));
  TRY(const FileDescriptor programs, open_own_directory());
  if (options.host_pid != 0) {
    TRY_VOID(enter_namespaces_of(options.host_pid));
  }
  reset_process();
  Host host(options.state_directory, options.host_pid);
  TRY_VOID(host.prepare(programs));
  TRY_VOID(logins.install(host, volumes));
  clear_staging(host);
  Driver driver{host, options.node, log};
  for (const VolumeSettings& volume : volumes)
    driver.volumes.try_emplace(volume.name, host, volume, options.node, log);
  for (auto& [name, volume] : driver.volumes) {
    driver.ownerships.try_emplace(name, volume, options.is_evictable);
    driver.stalls.try_emplace(name, volume);
    driver.views.try_emplace(name, volume);
  }
  if (const Result<> ordered = order_shutdown(host); !ordered)
    log.warning("drain this node before a reboot, because the mounts may stop before the pods: {}",
                ordered.error().describe());
  serve_until_signal(driver, options);
}

/// Returns only if the first word is no subcommand.
void run_subcommand(const std::vector<std::string>& words) {
  if (words.empty()) return;
  const auto command = words[0] == "claims"      ? list_claims
                       : words[0] == "monitor"   ? run_monitor
                       : words[0] == "keep"      ? run_keeper
                       : words[0] == "stop-pods" ? stop_pods
                       : words[0] == "hold-view" ? hold_view
                                                 : nullptr;
  if (command == nullptr) return;
  const Result<> done = command(std::span(words).subspan(1));
  if (done) std::exit(0);
  const std::string problem = fmt::format("corral-csi: {}\n", done.error().describe());
  if (status_of(done.error()) == Status::invalid_argument) exit_with_usage(problem);
  fmt::print(stderr, "{}", problem);
  std::exit(1);
}

}  // namespace

}  // namespace corral::csi

int main(int argc, char** argv) {
  corral::csi::run_subcommand({argv + 1, argv + argc});
  const auto options = corral::csi::parse_driver_options(argc, argv);
  corral::csi::SharedLogSink sink;
  const corral::Logger log(sink);
  log.error("{}", corral::csi::run_driver(options, log).error().describe());
  return 1;
}
