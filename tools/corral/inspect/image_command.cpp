// corral image save|restore: a volume's metadata as a file, for a bug report, and back.
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <functional>
#include <iostream>
#include <memory>

#include <fcntl.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <nlohmann/json.hpp>
#include <unistd.h>

#include "base/counted.h"
#include "base/disk/open_device.h"
#include "dlm/cluster/access/volume_gate.h"
#include "dlm/cluster/area/observation.h"
#include "tools/corral/cluster/watched_volume.h"
#include "tools/corral/commands.h"
#include "tools/corral/outcome.h"
#include "tools/corral/output_file.h"
#include "tools/fsck_corral/terminal.h"
#include "tools/image/restore_image.h"
#include "tools/image/save_image.h"
#include "tools/mkfs/new_cluster.h"

namespace corral {

namespace {

constexpr int kNotAllRead = 1;
constexpr int kDeclined = 2;
using Json = nlohmann::ordered_json;

/// The names of the nodes that live on the volume, as far as its cluster area can be read.
Task<std::vector<std::string>> living_nodes(Executor& executor, Device& device) {
  std::vector<std::string> names;
  auto volume = co_await VolumeReader::open(device);
  Result<cluster::ClusterArea> area = fail(ENOENT);
  if (volume) area = co_await cluster::ClusterArea::find(*volume);
  if (!area) co_return names;
  cluster::Observer observer(executor, *area);
  auto seen = co_await observer.look();
  for (const cluster::ObservedNode& node : seen ? seen->nodes : std::vector<cluster::ObservedNode>())
    if (node.alive()) names.push_back(node.slot.name);
  co_return names;
}

/// Bytes of a file or of standard input.
class Input {
 public:
  static Result<Input> open(const std::string& name) {
    if (name == "-") return Input(FileDescriptor(dup(STDIN_FILENO)), false);
    FileDescriptor file(::open(name.c_str(), O_RDONLY | O_CLOEXEC));
    if (!file) return fail(errno, "{}: {}", name, std::strerror(errno));
    return Input(std::move(file), true);
  }
  /// Whether it can be read twice.
  bool rewind() { return named_ && lseek(file_.get(), 0, SEEK_SET) == 0; }
  image::ImageReader reader() {
    return image::ImageReader([this](std::span<std::byte> into) { return fill(into); });
  }

 private:
  Input(FileDescriptor file, bool named) : file_(std::move(file)), named_(named) {}
  Result<std::size_t> fill(std::span<std::byte> into) const {
    std::size_t filled = 0;
    while (filled < into.size()) {
      const ssize_t count = read(file_.get(), into.data() + filled, into.size() - filled);
      if (count < 0 && errno == EINTR) continue;
      if (count < 0) return fail(errno, "{}", std::strerror(errno));
      if (count == 0) break;
      filled += static_cast<std::size_t>(count);
    }
    return filled;
  }
  FileDescriptor file_;
  bool named_;
};

bool are_same_file(const std::string& one, const std::string& other) {
  std::error_code ignored;
  return std::filesystem::equivalent(one, other, ignored);
}

struct Saved {
  image::SaveReport report;
  std::vector<std::string> living;
};

Result<Saved> save_volume(const std::string& device_name, OutputFile& output, image::SaveOptions options) {
  EventLoop loop;
  AnswerDeadline deadline(loop.executor());
  TRY(const cluster::OpenedVolume opened,
      loop.run_until_done(deadline.wait_for(cluster::open_volume(loop, device_name, cluster::Purpose::look),
                                            device_name + ": opening it")));
  DeadlineDevice watched(*opened.device, deadline);
  Saved saved;
  saved.living = loop.run_until_done(living_nodes(loop.executor(), watched));
  options.nodes_lived = !saved.living.empty();
  options.now_seconds = static_cast<std::uint64_t>(std::max<std::int64_t>(0, loop.clock().wall().seconds));
  ProgressBar bar(loop.clock(), isatty(STDERR_FILENO) != 0);
  options.progress = std::bind_front(&ProgressBar::update, &bar);
  auto report = loop.run_until_done(
      image::save_metadata(loop.executor(), watched, std::move(options),
                           [&output](std::span<const std::byte> bytes) { return output.write(bytes); }));
  loop.run_until_done(deadline.wait_for(opened.device->close(), device_name + ": closing it"));
  if (!report) return std::unexpected(report.error());
  saved.report = *report;
  return saved;
}

void tell(const Saved& saved, const std::string& device, const std::string& file) {
  const image::SaveReport& report = saved.report;
  fmt::print(stderr, "{}: {} blocks of metadata, {} inodes, in {} bytes: {}\n", device, report.blocks, report.inodes,
             report.image_bytes, file == "-" ? "standard output" : file);
  if (!saved.living.empty())
    fmt::print(stderr, "{}: in use by {}: the image may not be consistent\n", device, fmt::join(saved.living, ", "));
  if (report.findings > 0)
    fmt::print(stderr, "{}: damaged in {}: all metadata that could be found was saved\n", device,
               counted(report.findings, "place"));
  if (report.unreadable > 0)
    fmt::print(stderr, "{}: {} could not be read, and the image has zeros there\n", device,
               counted(report.unreadable, "block"));
}

Json json_of(const Saved& saved, const std::string& device, const std::string& file) {
  return {{"device", device},
          {"file", file},
          {"block_size", saved.report.block_size},
          {"device_bytes", saved.report.device_bytes},
          {"blocks", saved.report.blocks},
          {"inodes", saved.report.inodes},
          {"image_bytes", saved.report.image_bytes},
          {"unreadable", saved.report.unreadable},
          {"damages", saved.report.findings},
          {"living", saved.living}};
}

/// None if there is no such file, or it holds no volume.
std::optional<image::VolumeUuid> volume_in_file(EventLoop& loop, const std::string& path) {
  const auto opened = loop.run_until_done(cluster::open_volume(loop, path, cluster::Purpose::look));
  if (!opened) return std::nullopt;
  const auto uuid = loop.run_until_done(image::volume_on(*opened->device));
  loop.run_until_done(opened->device->close());
  return uuid;
}

/// Writes what `reader` is at, behind the header, to an open device.
Result<> put_back(EventLoop& loop, Device& device, image::ImageReader& reader, image::Header header,
                  image::RestoreOptions options) {
  ProgressBar bar(loop.clock(), isatty(STDERR_FILENO) != 0);
  options.secret = mkfs::new_secret();
  options.progress = std::bind_front(&ProgressBar::update, &bar);
  std::uint64_t resealed = 0;
  options.on_resealed = [&resealed] { ++resealed; };
  TRY_VOID(loop.run_until_done(image::restore_metadata(device, reader, header, std::move(options))));
  if (resealed != 0)
    fmt::print(stderr,
               "corral: {} could not be verified and got new checksums, because release 0.4.0 or older has blanked "
               "them in the image\n",
               counted(resealed, "block"));
  return {};
}

struct ImageArguments {
  std::string device;
  std::string file;
  bool scan = false;
  bool contents = false;
  bool blank = false;
  bool yes = false;
  bool json = false;
};

int run_image_save(const ImageArguments& arguments) {
  if (arguments.file == "-" && (arguments.json || isatty(STDOUT_FILENO) != 0)) {
    fmt::print(stderr, "corral: the image goes to standard output: {}\n",
               arguments.json ? "--json needs another file" : "it is a terminal");
    return kDeclined;
  }
  const std::string device = device_behind(arguments.device);
  if (are_same_file(device, arguments.file)) {
    fmt::print(stderr, "corral: {} is the volume itself\n", arguments.file);
    return kDeclined;
  }
  auto output = OutputFile::create(arguments.file);
  Result<Saved> saved = output ? save_volume(device, *output,
                                             {.filter = {.keep_contents = arguments.contents, .blank = arguments.blank},
                                              .scan = arguments.scan})
                               : std::unexpected(output.error());
  if (!saved) return report(output ? device : arguments.file, std::unexpected(saved.error()));
  if (const Result<> finished = output->finish(); !finished) return report(arguments.file, finished);
  if (arguments.json) {
    print_json(json_of(*saved, device, arguments.file));
  } else {
    tell(*saved, device, arguments.file);
  }
  return saved->report.unreadable > 0 ? kNotAllRead : 0;
}

bool confirm_restore(const ImageArguments& arguments) {
  if (arguments.yes || (names_path(arguments.device) && !std::filesystem::exists(arguments.device))) return true;
  if (arguments.file == "-" || isatty(STDIN_FILENO) == 0) {
    fmt::print(stderr, "corral: {} already exists; -y overwrites it\n", arguments.device);
    return false;
  }
  fmt::print(stderr, "{} already exists. All data on it will be lost. Continue? [y/N] ", arguments.device);
  std::string answer;
  std::getline(std::cin, answer);
  if (answer == "y" || answer == "Y" || answer == "yes") return true;
  fmt::print(stderr, "corral: nothing was changed\n");
  return false;
}

/// Made beside it, and there once it is whole.
Result<image::Header> restore_to_file(const ImageArguments& arguments) {
  TRY(Input input, Input::open(arguments.file));
  image::ImageReader reader = input.reader();
  const auto header = reader.begin();
  if (!header) return std::unexpected(header.error().within(arguments.file));
  EventLoop loop;
  TRY(OutputFile output, OutputFile::create(arguments.device));
  if (ftruncate(output.descriptor(), static_cast<off_t>(header->device_bytes)) != 0)
    return fail(errno, "{}: {}", output.path(), std::strerror(errno));
  TRY(const cluster::OpenedVolume opened,
      loop.run_until_done(cluster::open_volume(loop, output.path(), cluster::Purpose::fill)));
  const Result<> done = put_back(loop, *opened.device, reader, *header,
                                 {.empty_device = true, .overwritten = volume_in_file(loop, arguments.device)});
  loop.run_until_done(opened.device->close());
  if (!done) return std::unexpected(done.error().within(arguments.file));
  TRY_VOID(output.finish());
  return header;
}

/// A file is read to its end before anything is written; a pipe cannot be.
Result<image::Header> restore_to_device(const ImageArguments& arguments) {
  TRY(Input input, Input::open(arguments.file));
  if (input.rewind()) {
    image::ImageReader check = input.reader();
    if (const auto sound = image::verify_image(check); !sound)
      return std::unexpected(sound.error().within(arguments.file + ": nothing was written"));
    input.rewind();
  }
  image::ImageReader reader = input.reader();
  const auto header = reader.begin();
  if (!header) return std::unexpected(header.error().within(arguments.file + ": nothing was written"));
  EventLoop loop;
  TRY(const cluster::OpenedVolume opened,
      loop.run_until_done(cluster::open_volume(loop, arguments.device, cluster::Purpose::format)));
  const Result<> done = put_back(loop, *opened.device, reader, *header,
                                 {.overwritten = loop.run_until_done(image::volume_on(*opened.device))});
  loop.run_until_done(opened.device->close());
  if (done) return header;
  return std::unexpected(done.error());
}

int run_image_restore(const ImageArguments& arguments) {
  if (!confirm_restore(arguments)) return kDeclined;
  const bool is_device = !names_path(arguments.device) || block_device_number(arguments.device);
  const auto header = is_device ? restore_to_device(arguments) : restore_to_file(arguments);
  if (!header) return report_failure(header.error());
  if (arguments.json) {
    print_json(Json{{"device", arguments.device},
                    {"file", arguments.file},
                    {"block_size", header->block_size},
                    {"device_bytes", header->device_bytes},
                    {"saved_at", header->saved_at_seconds},
                    {"nodes_lived", header->nodes_lived},
                    {"contents_kept", header->contents_kept},
                    {"blanked", header->blanked}});
  } else if (header->nodes_lived) {
    fmt::print(stderr, "{}: was saved while the volume was mounted: it may not be consistent\n", arguments.device);
  }
  return 0;
}

}  // namespace

void add_image_command(CLI::App& app, int& status) {
  const auto arguments = std::make_shared<ImageArguments>();
  CLI::App* command = app.add_subcommand("image", "Save or restore a metadata image");
  command->require_subcommand(1);
  CLI::App* save_command = command->add_subcommand("save", "Save the metadata of a volume to a file");
  save_command->add_option("device", arguments->device, "Device, as for mount.corral, or mount point")->required();
  save_command->add_option("file", arguments->file, "The image; - is standard output")->required();
  save_command->add_flag("--scan", arguments->scan, "Search every allocated block for metadata (slow)");
  save_command->add_flag("--contents", arguments->contents, "Include stuffed and journaled file data");
  save_command->add_flag("--blank", arguments->blank, "Overwrite symlink targets and extended attributes");
  save_command->add_flag("--json", arguments->json, "Report as JSON");
  save_command->callback([arguments, &status] { status = run_image_save(*arguments); });
  CLI::App* restore_command = command->add_subcommand("restore", "Recreate a volume, without file data, from an image");
  restore_command->add_option("file", arguments->file, "The image; - is standard input")->required();
  restore_command->add_option("device", arguments->device, "Image file to create, or device to overwrite")->required();
  restore_command->add_flag("-y,--yes", arguments->yes, "Overwrite without asking");
  restore_command->add_flag("--json", arguments->json, "Report as JSON");
  restore_command->callback([arguments, &status] { status = run_image_restore(*arguments); });
}

}  // namespace corral
