// Limits of network statistics: what clients, rooms and registries report, how often, and how much of it is shown.

/** Each report is moved at random by up to this share of the period, so that clients that joined together do not report together. */
export const REPORT_SPREAD = 0.25
/** A report is dropped if it follows the last one sooner than this share of the period. Honest clients wait for at least 0.75. */
export const REPORT_EARLIEST = 0.5
/** A client without links and messages reports only once in this many periods. Otherwise it would wake a room of one each time. */
export const REPORT_SILENT_PERIODS = 5

/**
 * Links in a report. They make 177 bytes, and are more than the direct connections of a client (20). Above it,
 * `pairRank` chooses the links.
 */
export const REPORT_LINKS_MAX = 24
/**
 * Messages that a report can count for, delivered and failed together. Larger counts are scaled down. So one liar among a hundred busy
 * clients changes their success rate by a hundredth.
 */
export const REPORT_MESSAGES_MAX = 1_000
/** The longest round trip in a report. Longer ones are reported as this. The next value of the two bytes means unknown. */
export const REPORT_RTT_MAX_MS = 65_534

/**
 * Members that a summary names. 2,000 of them with their links are 0.4 MB. A larger room names those in the lowest slots, and sends the
 * number of all.
 */
export const SUMMARY_MEMBERS_MAX = 2_000
/** A registry deletes a summary that was not renewed for this many periods: two were lost, and the third is late. */
export const SUMMARY_KEPT_PERIODS = 3
/**
 * Members that a registry stores by name. With their links they take at most 20 MB of its 128 MB. Above it, it stores only the numbers of
 * further rooms.
 */
export const REGISTRY_MEMBERS_MAX = 100_000
/** Rooms that a registry stores. Above it, the room with the oldest summary is deleted. */
export const REGISTRY_ROOMS_MAX = 20_000

/**
 * DHT shards that a registry stores: its part of the shards that a network may have in one region. Above it, new shards are not counted.
 */
export const REGISTRY_SHARDS_MAX = 4_096
/** Shards that a registry asks for their data at once, after a restart. It asks the others at the next request. */
export const REGISTRY_SHARDS_ASKED_MAX = 256
/** How long a registry waits for its shards. The Worker waits twice as long for the registry. */
export const REGISTRY_SHARDS_ANSWER_MS = 1_000

/** Ids in a sketch. Counts of distinct peers are exact below this, and have a standard error of 3 % above it. */
export const SKETCH_MAX = 1_024

/** Points of the history: an hour, at two points a minute. */
export const HISTORY_POINTS_MAX = 120
/** Points lie half a period apart, but no closer than this. */
export const HISTORY_STEP_MIN_MS = 5_000
/** How often a registry writes its history to disk, as one row. A restart loses no more than this. */
export const HISTORY_KEPT_EVERY_MS = 600_000

/** Health is judged by the last five periods, and by at least `HEALTH_WINDOW_MIN_MS`. */
export const HEALTH_WINDOW_PERIODS = 5
export const HEALTH_WINDOW_MIN_MS = 30_000

/** The shares of delivered messages from which a network is healthy, and degraded. */
export const SUCCESS_HEALTHY = 0.95
export const SUCCESS_DEGRADED = 0.8
/** With fewer messages than this, the share of delivered ones is not judged. */
export const SUCCESS_MESSAGES_MIN = 20
/** The highest median round trip of a healthy network: across a continent, or over one relay. */
export const RTT_MEDIAN_HEALTHY_MS = 300
/** The highest 95th percentile of a healthy network. One link in twenty may be slower. */
export const RTT_P95_HEALTHY_MS = 1_500

/** The most peers that a request can ask for. With all their links they are 1.2 MB of JSON. A higher `limit` is refused with status 400. */
export const TOPOLOGY_PEERS_MAX = 2_000
export const TOPOLOGY_PEERS = 500
/** Links in a topology. Above it, links are left out, and `truncated` is true. */
export const TOPOLOGY_LINKS_MAX = 20_000

/** How long the Worker waits for a registry. Without its data, the response is marked as `partial`. */
export const REGISTRY_ANSWER_MS = 2_000
/** How long a registry caches its totals. So frequent requests cost it no more. */
export const REGISTRY_VIEW_MS = 1_000

/** How often registries are asked while a client watches. With a short reporting period: twelve times in a period. */
export const WATCH_EVERY_MS = 5_000
/** Registries are never asked more often than this. */
export const WATCH_EVERY_MIN_MS = 1_000
/** How often a registry without rooms is asked, or four times in a short period. Most of a small network's sixteen registries have none. */
export const WATCH_QUIET_MS = 15_000
/** Networks whose data an isolate caches for all their watchers. Above it, the least recently used one is dropped. */
export const WATCHED_NETWORKS_MAX = 64
/** How long a registry waits for its mailboxes. The Worker waits twice as long for the registry. */
export const REGISTRY_MAIL_MS = 1_000
/** An event stream ends after this time, and the client connects again. So the edge notices closed pages by then at the latest. */
export const WATCH_FOR_MS = 300_000
/** Peers whose joins and leaves an event stream reports. */
export const WATCH_PEERS_MAX = 500

/** Scrapes of one isolate share the registries' answers for this long. So a second collector costs nothing. */
export const METRICS_FIGURES_MS = 10_000

/** Direct attempts between two providers and NAT types are hopeless if less than this share of at least this many succeeded. */
export const HOPELESS_BELOW_SHARE = 0.05
export const HOPELESS_ATTEMPTS_MIN = 20
/** A reported attempt loses half its weight in this time. */
export const ATTEMPT_HALF_LIFE_MS = 3_600_000
/** Votes of one pair, 80 bytes each. Above: the oldest is forgotten. */
export const ATTEMPT_VOTES_MAX = 128
/** Pairs in the table of attempts. Above: the pair with the oldest last report is forgotten, and its peers try again. */
export const ATTEMPT_PAIRS_MAX = 2_000
/** Reports that wait in an isolate for its next call of the registry. Above: further ones are dropped. */
export const ATTEMPTS_WAITING_MAX = 256
/** Bytes of the body of a report. Real ones have 150. */
export const ATTEMPT_REPORT_BYTES_MAX = 512
/** A ticket counts in reports for this long. */
export const TICKET_VALID_HOURS = 24
