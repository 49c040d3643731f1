// The parameters of private routes, which hide who writes to whom.
//
// In every *tick*, each user sends one *cell*, a packet of fixed size. A cell passes through three
// peers, called *hops*, one from each layer: entry, middle and delivery. The last hop delivers the
// *envelope* inside it, which is the message encrypted for its recipient.
//
// Times are in ticks, so that they keep their proportions when a test shortens the tick.

/** The length of a tick, unless the edge's settings change it. */
export const DEFAULT_TICK_MS = 5_000

// ---- the size of the network --------------------------------------------------------------------

/**
 * Minimum number of hops per layer and of users in the network. Below either minimum, the routes
 * report `too-few-peers`, and send no messages.
 */
export const LAYER_HOPS_MIN = 3
export const USERS_MIN = 20
/**
 * Maximum number of hops that the directory lists per layer. With more hops, each would mix fewer
 * cells.
 */
export const LAYER_HOPS_MAX = 8
/**
 * Maximum number of users per hop. A full hop needs 1.5 Mbit/s in each direction in a browser, or
 * 7.5 Mbit/s on a server. Once it is full, a hop ignores new users.
 */
export const HOP_USERS_MAX = { browser: 50, server: 250 } as const

// ---- the directory, in which the edge lists the hops --------------------------------------------

/**
 * The length of a *round*. In each, the edge may publish a new list of hops, and tells every peer
 * whether there is anything new to read. A peer that gets no such notices polls at this interval.
 */
export const POLL_TICKS = 6
/**
 * Even if nothing is new, a peer reads the list this often to correct its clock, and its mailbox in
 * case a message was stored without a confirmation.
 */
export const REFRESH_TICKS = 360
/** The directory removes a hop that has neither pinged nor registered for three rounds. */
export const HOP_LIFETIME_TICKS = 3 * POLL_TICKS
/**
 * A new list of hops takes effect this long after its round began, so that everyone has fetched it
 * and its hops can connect to each other. All users switch in the same tick, so that a hop cannot
 * tell them apart by their lists.
 */
export const WARM_UP_TICKS = POLL_TICKS + 2
/** A hop retains its previous key for this long, to open cells that are still in transit. */
export const OLD_KEY_TICKS = 4

// ---- forwarding by hops -------------------------------------------------------------------------

/**
 * Minimum number of senders per tick. An entry hop drops a tick's cells if they come from too few
 * users. A middle hop drops them if they come from too few entry hops.
 */
export const TICK_USERS_MIN = 3
export const TICK_ENTRIES_MIN = 2
/**
 * Maximum number of cells that a hop accepts from another hop in one tick. Further cells are
 * dropped as `rate-limited`.
 */
export const HOP_CELLS_MAX = HOP_USERS_MAX.server
/** Idle timeout after which a hop frees a user's slot. */
export const USER_IDLE_TICKS = 12
/**
 * Maximum number of envelopes that a delivery hop queues for one user. The hop delivers one per
 * tick. Further envelopes are dropped as `too-much-held`.
 */
export const USER_QUEUE_MAX = 6
/**
 * Maximum number of envelopes that a hop puts into mailboxes in one tick. Further envelopes are
 * dropped as `rate-limited`.
 */
export const TICK_PUTS_MAX = 16

// ---- sending and retrying -----------------------------------------------------------------------

/**
 * A cell is sent at a random moment between these fractions of its tick. The margin at the start
 * allows for encryption, which takes longer for a message than for cover traffic. The margin at the
 * end allows for slow links.
 */
export const SEND_FRACTION_MIN = 0.05
export const SEND_FRACTION_MAX = 0.7
/**
 * Number of cells that a user sends to each delivery hop in one cycle of its schedule (see
 * sender/delivery-schedule.ts). Further messages through that hop wait for the next cycle.
 */
export const SLOTS_PER_HOP = 4
/**
 * A message is resent if no receipt arrives within this time. After twice this time, it is sent to
 * the recipient's mailbox instead.
 */
export const RETRY_TICKS = 12
/**
 * The default timeout of `send`. It leaves time for a second attempt to store the message in the
 * recipient's mailbox.
 */
export const SEND_TIMEOUT_TICKS = 4 * RETRY_TICKS

// ---- detecting bad hops -------------------------------------------------------------------------

/** A user replaces an entry or delivery hop that has sent nothing for more than this many ticks. */
export const SILENT_TICKS = 3
/**
 * A user tests the hops by sending cells to itself, called *loops*. A loop counts as lost if it has
 * not returned after this long.
 */
export const LOOP_TICKS = 4
/** A user avoids a hop if more than 4 of the last 20 loops through that hop were lost. */
export const LOOP_WINDOW = 20
export const LOOPS_LOST_MAX = 4
/**
 * How long a user avoids a hop. `lossy` applies if the hop lost cells, and `absent` if it was
 * unresponsive or had too few users.
 */
export const AVOID_TICKS = { lossy: 720, absent: 24 } as const

// ---- messages and addresses ---------------------------------------------------------------------

/**
 * Maximum size of a message, measured as CBOR together with its channel name. Sending a larger
 * message fails with `too-large`.
 */
export const PRIVATE_MESSAGE_BYTES_MAX = 7_000
/**
 * Maximum number of messages that may be waiting to be sent or acknowledged before `send` fails
 * with `queue-full`. Receipts have a separate queue of the same size.
 */
export const PRIVATE_OUTBOX_MAX = 100
/** How long a private address, which tells senders how to reach a user, stays valid. */
export const ADDRESS_DAYS = 30
/**
 * Maximum number of envelopes that a user deletes in one mailbox request. The rest wait for the
 * next request.
 */
export const MAILBOX_DELETES_MAX = 128
