// The summary that a topic's root object reports for the dashboard.

export interface TopicSummary {
  readonly name: string
  readonly hasPassword: boolean
  readonly size: number
  readonly messagesPerSecond: number
  /** The number of relay objects. */
  readonly objects: number
  /** The regions that have their own relay object, not counting the root's. */
  readonly regions: readonly string[]
  readonly reportedAtMs: number
}

/** Maximum number of topics listed per network. The largest topics are listed first. */
export const TOPICS_LISTED_MAX = 200
/** A topic that has been idle for this long drops off the list until it becomes active again. */
export const TOPIC_LISTED_MS = 24 * 3_600_000
