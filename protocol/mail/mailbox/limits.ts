// Limits of a mailbox and of its owner's socket.

import { KIB, MIB } from '../../core/base/units.ts'
import { MAIL_ENVELOPE_BYTES_MAX, MAIL_PREKEY_MS } from '../limits.ts'

/**
 * Maximum size of a put request or a message on a mailbox socket. It allows for the largest
 * envelope plus the accompanying fields.
 */
export const MAILBOX_FRAME_BYTES_MAX = MAIL_ENVELOPE_BYTES_MAX + KIB

/** How long a sender is told to wait after `over-quota`. The owner may free space at any time. */
export const MAILBOX_FULL_RETRY_MS = 60_000

/**
 * The window limits the envelopes and bytes that have been pushed to the owner but not
 * acknowledged. These are its default and maximum sizes. A backlog takes one round trip for each
 * window, which holds 512 short messages, or 256 whose sender has had no answer yet.
 */
export const DEFAULT_WINDOW = { envelopes: 512, bytes: 4 * MIB }
export const MAILBOX_WINDOW_ENVELOPES_MAX = 1_024
export const MAILBOX_WINDOW_BYTES_MAX = 4 * MIB
/** Maximum number of envelopes in one HTTP page. */
export const MAILBOX_PAGE_ENVELOPES_MAX = 100
/** Maximum number of envelopes acknowledged in one request or frame. */
export const MAILBOX_ACK_IDS_MAX = 1_024

/** Maximum number of access keys: the current one, plus old ones during a rotation. */
export const MAILBOX_ACCESS_KEYS_MAX = 4
/** Maximum number of draws that one user or network address can make from each batch of prekeys. */
export const MAILBOX_DRAWS_PER_ADDRESS_MAX = 8
/** Number of draws from each batch of prekeys that need no proof of work. */
export const MAILBOX_FREE_DRAWS = 16
/**
 * The mailbox notifies the owner when the number of remaining one-time prekeys drops to this
 * threshold or below.
 */
export const MAILBOX_PREKEYS_LOW = 16

/**
 * An empty mailbox is deleted once its owner has been offline this long. By then, the owner's
 * prekeys have expired.
 */
export const MAILBOX_ABANDONED_MS = MAIL_PREKEY_MS
