// Adds delay, packet loss and a rate limit to one NAT's connection, separately in each direction.
//
// This replaces tc's netem, which the kernels of many containers lack. The core router puts the
// connection's packets into two netfilter queues. This program reads their headers over netlink,
// and tells the kernel to drop each packet or to forward it once it is due. It shares the CPU with
// the browsers that a benchmark measures, so it reads and forwards packets in batches.
//
// Usage: netem UPSTREAM_QUEUE DOWNSTREAM_QUEUE [delay=MS] [loss=PERCENT] [rate=KBIT] [uprate=KBIT]

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <math.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nfnetlink_queue.h>
#include <linux/netlink.h>

// A rate-limited connection drops packets that would wait longer than this.
#define QUEUE_SECONDS_MAX 0.3
// While packets keep arriving, we let them accumulate for this long between two reads. A packet is
// therefore never early, but may be late by twice this time.
#define BATCH_MICROSECONDS 500
#define BATCH_PACKETS_MAX 256
#define HELD_PACKETS_MAX 65536
#define SOCKET_BUFFER_BYTES (32 << 20)
// We need only the start of a packet's IP header, which ends with the packet's total length.
#define COPIED_BYTES 4
#define MESSAGE_BYTES_MAX 512
#define MESSAGE_HEADER_BYTES NLMSG_SPACE(sizeof(struct nfgenmsg))

typedef union {
  struct nlmsghdr header;
  char bytes[MESSAGE_BYTES_MAX];
} Message;

typedef struct {
  // The kernel's number for the packet, in network byte order.
  uint32_t id;
  double due_at;
} HeldPacket;

// All times are in seconds.
typedef struct {
  uint16_t queue;
  double delay;
  double loss_probability;
  // Zero means that there is no limit.
  double bytes_per_second;
  double busy_until;
  // A ring buffer. Packets are never reordered, so the oldest one is always due first.
  HeldPacket held[HELD_PACKETS_MAX];
  size_t oldest;
  size_t held_count;
} Direction;

static Direction upstream, downstream;
static int netlink;

static double now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

// ---- netlink messages ---------------------------------------------------------------------------

static uint16_t message_type(enum nfqnl_msg_types kind) {
  return NFNL_SUBSYS_QUEUE << 8 | kind;
}

static Message new_message(enum nfqnl_msg_types kind, uint16_t queue) {
  Message message = {.bytes = {0}};
  message.header.nlmsg_len = MESSAGE_HEADER_BYTES;
  message.header.nlmsg_type = message_type(kind);
  message.header.nlmsg_flags = NLM_F_REQUEST;

  struct nfgenmsg *address = NLMSG_DATA(&message.header);
  address->res_id = htons(queue);
  return message;
}

static void add_attribute(Message *message, uint16_t type, const void *value, size_t length) {
  struct nlattr attribute = {.nla_len = NLA_HDRLEN + length, .nla_type = type};
  char *end = message->bytes + message->header.nlmsg_len;
  memcpy(end, &attribute, sizeof attribute);
  memcpy(end + NLA_HDRLEN, value, length);
  message->header.nlmsg_len += NLA_ALIGN(attribute.nla_len);
}

static const void *find_attribute(const Message *message, uint16_t type) {
  size_t offset = MESSAGE_HEADER_BYTES;
  while (offset < message->header.nlmsg_len) {
    const struct nlattr *attribute = (const void *)(message->bytes + offset);
    if ((attribute->nla_type & NLA_TYPE_MASK) == type) {
      return message->bytes + offset + NLA_HDRLEN;
    }

    offset += NLA_ALIGN(attribute->nla_len);
  }

  errx(1, "a packet lacks attribute %d", type);
}

static void send_message(const Message *message) {
  if (send(netlink, message, message->header.nlmsg_len, 0) < 0) {
    err(1, "cannot write to netlink");
  }
}

// Returns the errno that the kernel reports in an acknowledgement, which is zero for success.
static int error_in(const Message *acknowledgement) {
  const struct nlmsgerr *report = NLMSG_DATA(&acknowledgement->header);
  return -report->error;
}

static void open_netlink(void) {
  int buffer_bytes = SOCKET_BUFFER_BYTES;
  netlink = socket(AF_NETLINK, SOCK_RAW, NETLINK_NETFILTER);
  if (netlink < 0 ||
      setsockopt(netlink, SOL_SOCKET, SO_RCVBUFFORCE, &buffer_bytes, sizeof buffer_bytes) < 0) {
    err(1, "cannot open netlink");
  }

  // If that buffer overflows anyway, the kernel drops packets, as an overloaded router would.
  int enabled = 1;
  if (setsockopt(netlink, SOL_NETLINK, NETLINK_NO_ENOBUFS, &enabled, sizeof enabled) < 0) {
    err(1, "cannot configure netlink");
  }
}

static void take_queue(uint16_t queue) {
  struct nfqnl_msg_config_cmd bind = {.command = NFQNL_CFG_CMD_BIND};
  struct nfqnl_msg_config_params copy = {htonl(COPIED_BYTES), NFQNL_COPY_PACKET};
  uint32_t capacity = htonl(HELD_PACKETS_MAX);

  Message request = new_message(NFQNL_MSG_CONFIG, queue);
  request.header.nlmsg_flags |= NLM_F_ACK;
  add_attribute(&request, NFQA_CFG_CMD, &bind, sizeof bind);
  add_attribute(&request, NFQA_CFG_PARAMS, &copy, sizeof copy);
  add_attribute(&request, NFQA_CFG_QUEUE_MAXLEN, &capacity, sizeof capacity);
  send_message(&request);

  Message reply;
  if (recv(netlink, &reply, sizeof reply, 0) < 0 || (errno = error_in(&reply)) != 0) {
    err(1, "cannot take queue %d", queue);
  }
}

static void send_verdict(enum nfqnl_msg_types kind, uint16_t queue, int verdict, uint32_t id) {
  struct nfqnl_msg_verdict_hdr decision = {.verdict = htonl(verdict), .id = id};
  Message message = new_message(kind, queue);
  add_attribute(&message, NFQA_VERDICT_HDR, &decision, sizeof decision);
  send_message(&message);
}

// ---- the emulated connection --------------------------------------------------------------------

static void hold_or_drop(Direction *direction, uint32_t id, size_t bytes, double arrived_at) {
  double sent_at = fmax(arrived_at, direction->busy_until);
  bool is_lost = drand48() < direction->loss_probability;
  bool is_full =
      sent_at - arrived_at > QUEUE_SECONDS_MAX || direction->held_count == HELD_PACKETS_MAX;
  if (is_lost || is_full) {
    send_verdict(NFQNL_MSG_VERDICT, direction->queue, NF_DROP, id);
    return;
  }

  if (direction->bytes_per_second > 0) {
    sent_at += bytes / direction->bytes_per_second;
    direction->busy_until = sent_at;
  }

  size_t slot = (direction->oldest + direction->held_count) % HELD_PACKETS_MAX;
  direction->held[slot] = (HeldPacket){.id = id, .due_at = sent_at + direction->delay};
  direction->held_count++;
}

static double next_due_at(const Direction *direction) {
  return direction->held_count == 0 ? INFINITY : direction->held[direction->oldest].due_at;
}

static void forward_due_packets(Direction *direction) {
  double time = now();
  const HeldPacket *last_due = NULL;
  while (next_due_at(direction) <= time) {
    last_due = &direction->held[direction->oldest];
    direction->oldest = (direction->oldest + 1) % HELD_PACKETS_MAX;
    direction->held_count--;
  }

  // A batch verdict also applies to all earlier packets of the queue.
  if (last_due != NULL) {
    send_verdict(NFQNL_MSG_VERDICT_BATCH, direction->queue, NF_ACCEPT, last_due->id);
  }
}

static void handle_message(const Message *message, double arrived_at) {
  if (message->header.nlmsg_type == NLMSG_ERROR) {
    // The kernel discards the packets of an interface that goes down, and then cannot find them.
    errno = error_in(message);
    if (errno != ENOENT) {
      err(1, "the kernel refused a verdict");
    }

    return;
  }

  const struct nfgenmsg *address = NLMSG_DATA(&message->header);
  const struct nfqnl_msg_packet_hdr *packet = find_attribute(message, NFQA_PACKET_HDR);
  const uint8_t *ip_header = find_attribute(message, NFQA_PAYLOAD);
  size_t total_length = ip_header[2] << 8 | ip_header[3];

  Direction *direction = ntohs(address->res_id) == upstream.queue ? &upstream : &downstream;
  hold_or_drop(direction, packet->packet_id, total_length, arrived_at);
}

// Handles the packets that have arrived, without waiting for any. Returns how many there were.
static int read_batch(void) {
  static Message messages[BATCH_PACKETS_MAX];
  static struct iovec buffers[BATCH_PACKETS_MAX];
  static struct mmsghdr reads[BATCH_PACKETS_MAX];
  for (int index = 0; index < BATCH_PACKETS_MAX; index++) {
    buffers[index] = (struct iovec){.iov_base = &messages[index], .iov_len = sizeof(Message)};
    reads[index].msg_hdr = (struct msghdr){.msg_iov = &buffers[index], .msg_iovlen = 1};
  }

  int count = recvmmsg(netlink, reads, BATCH_PACKETS_MAX, MSG_DONTWAIT, NULL);
  if (count < 0 && errno != EAGAIN) {
    err(1, "cannot read from netlink");
  }

  double arrived_at = now();
  for (int index = 0; index < count; index++) {
    handle_message(&messages[index], arrived_at);
  }

  return count < 0 ? 0 : count;
}

// Sleeps until a packet arrives or a held one is due, but for no longer than a second.
static void wait_for_work(void) {
  double due_at = fmin(next_due_at(&upstream), next_due_at(&downstream));
  double seconds = fmin(fmax(due_at - now(), 0), 1);
  struct timespec timeout = {.tv_sec = seconds, .tv_nsec = fmod(seconds, 1) * 1e9};
  struct pollfd arrivals = {.fd = netlink, .events = POLLIN};

  if (ppoll(&arrivals, 1, &timeout, NULL) < 0) {
    err(1, "cannot wait for packets");
  }
}

static void parse_arguments(int count, char **arguments) {
  if (count < 3) {
    errx(2, "expected the numbers of two queues");
  }

  double delay_ms = 0, loss_percent = 0, kilobits = 0, upstream_kilobits = NAN;
  for (int index = 3; index < count; index++) {
    const char *setting = arguments[index];
    bool is_known = sscanf(setting, "delay=%lf", &delay_ms) == 1 ||
                    sscanf(setting, "loss=%lf", &loss_percent) == 1 ||
                    sscanf(setting, "rate=%lf", &kilobits) == 1 ||
                    sscanf(setting, "uprate=%lf", &upstream_kilobits) == 1;
    if (!is_known) {
      errx(2, "invalid setting: %s", setting);
    }
  }

  upstream.queue = atoi(arguments[1]);
  downstream.queue = atoi(arguments[2]);
  upstream.delay = downstream.delay = delay_ms / 1000;
  upstream.loss_probability = downstream.loss_probability = loss_percent / 100;
  upstream.bytes_per_second = (isnan(upstream_kilobits) ? kilobits : upstream_kilobits) * 1000 / 8;
  downstream.bytes_per_second = kilobits * 1000 / 8;
}

int main(int count, char **arguments) {
  parse_arguments(count, arguments);
  srand48(now() * 1e6);
  open_netlink();
  take_queue(upstream.queue);
  take_queue(downstream.queue);

  while (true) {
    int arrived = read_batch();
    forward_due_packets(&upstream);
    forward_due_packets(&downstream);

    if (arrived == 0) {
      wait_for_work();
    } else if (arrived < BATCH_PACKETS_MAX) {
      usleep(BATCH_MICROSECONDS);
    }
  }
}
