// Limits of the metrics that several files share: what clients and rooms report, how long history is kept, and the thresholds of alerts.

export const MINUTE_MS = 60_000
export const HOUR_MS = 3_600_000
export const DAY_MS = 86_400_000

/** Each report is moved at random by up to this share of the period, so that clients that joined together do not report together. */
export const REPORT_SPREAD = 0.25
/** A client without links and messages reports only once in this many periods. Otherwise it would wake a room of one each time. */
export const REPORT_SILENT_PERIODS = 3
/**
 * Links in a report. They make 177 bytes, and are more than the direct connections of a client (20). Above it,
 * `pairRank` chooses the links.
 */
export const REPORT_LINKS_MAX = 24
/** The longest round trip in a report. Longer ones are reported as this. The next value of the two bytes means unknown. */
export const REPORT_RTT_MAX_MS = 65_534

/** A room that stops reporting, because it crashed and nobody came back, is dropped after this time. A quiet one may lose one report. */
export const roomLifetimeMs = (everyMs: number) =>
  Math.max(MINUTE_MS, (2 * REPORT_SILENT_PERIODS + 1) * everyMs)
/** The period in whole minutes. Counts of rooms arrive this far apart, so charts by the minute average them over this time. */
export const spanOfReportsMs = (everyMs: number) => Math.max(1, Math.round(everyMs / MINUTE_MS)) * MINUTE_MS

/** The most peers that a request can ask for. With all their links they are 1.2 MB of JSON. A higher `limit` is refused with status 400. */
export const TOPOLOGY_PEERS_MAX = 2_000
export const TOPOLOGY_PEERS = 500
/** Links in a topology. Above it, links are left out, and `truncated` is true. */
export const TOPOLOGY_LINKS_MAX = 20_000

/** An event stream ends after this time, and the client connects again. So the edge notices closed pages by then at the latest. */
export const WATCH_FOR_MS = 300_000

/** Direct attempts between two providers and NAT types are hopeless if less than this share of at least this many succeeded. */
export const HOPELESS_BELOW_SHARE = 0.05
export const HOPELESS_ATTEMPTS_MIN = 20
/** A reported attempt loses half its weight in this time. */
export const ATTEMPT_HALF_LIFE_MS = 3_600_000
/** Votes of one pair, 80 bytes each. Above: the oldest is forgotten. */
export const ATTEMPT_VOTES_MAX = 128
/** Pairs in the table of attempts. Above: the pair with the oldest last report is forgotten, and its peers try again. */
export const ATTEMPT_PAIRS_MAX = 2_000
/** Reports that wait in an isolate for its next report. Above: further ones are dropped. */
export const ATTEMPTS_WAITING_MAX = 256
/** Bytes of the body of a report. Real ones have 150. */
export const ATTEMPT_REPORT_BYTES_MAX = 512
/** A ticket counts in reports for this long. */
export const TICKET_VALID_HOURS = 24

/** How long rows of each step are kept. */
export const KEPT_MS = { [MINUTE_MS]: DAY_MS, [HOUR_MS]: 90 * DAY_MS, [DAY_MS]: 1_826 * DAY_MS } as const
export type StepMs = keyof typeof KEPT_MS

export const RANGES = {
  hour: { stepMs: MINUTE_MS, points: 60 },
  day: { stepMs: HOUR_MS, points: 24 },
  month: { stepMs: DAY_MS, points: 30 },
  year: { stepMs: DAY_MS, points: 365 },
} as const
export type RangeName = keyof typeof RANGES

export const GOALS = { edgeRttMs: 50, errors: 0.001, availability: 0.9999, linkRttMs: 100, loss: 0.001 }
export const THRESHOLDS = { edgeRttMs: 150, errors: 0.01, availability: 0.999, loss: 0.01, split: 0.1 }

/** Evaluation window for alerts. Availability is evaluated over an hour. */
export const ALERT_WINDOW_MS = 5 * MINUTE_MS
/** Fewer failed requests, failed messages or split rooms raise no alert. Neither do fewer interrupted clients in one minute. */
export const ALERT_EVENTS_MIN = 10
/** Fewer round trips in a region raise no alert. */
export const ALERT_SAMPLES_MIN = 100
/** The thresholds are checked at most this often. */
export const ALERT_CHECK_MS = 5_000
/** An alert ends this long after its threshold was last exceeded. */
export const ALERT_HOLD_MS = 2 * MINUTE_MS
export const ALERT_REPEAT_MS = HOUR_MS
/** The webhook has this long to answer. A failed notice is sent again after `ALERT_RETRY_MS`, until an hour after the alert ended. */
export const ALERT_ANSWER_MS = 5_000
export const ALERT_RETRY_MS = 20_000
/** Active alerts of one name. Further subjects share the last one, so that an attacker cannot flood the webhook. */
export const ALERT_SUBJECTS_MAX = 8
/** Ended alerts that are kept. */
export const ALERTS_KEPT = 50

/** A client's report counts for at most this time, and for at most this many events of each kind. */
export const CLIENT_SECONDS_MAX = 900
export const CLIENT_EVENTS_MAX = 20
/** A link's time on a path is counted only from this length on, because every link begins on the relay. */
export const PATH_SECONDS_MIN = 5
