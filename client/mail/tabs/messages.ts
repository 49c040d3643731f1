// The messages between the tabs of one device. mail.ts handles both ends. The leader also sends
// them to itself, so that mail works in the same way whichever tab the application is in.

import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { Failure, NewMessage } from '../../../protocol/mail/outbox/types.ts'
import type { ChannelReceipt } from '../../../protocol/mail/routing.ts'
import type { DeviceReplacement } from '../../features/users/index.ts'
import type { Via } from '../../host/index.ts'

export interface OutgoingMail extends Omit<NewMessage, 'bytes' | 'expiresAtMs'> {
  readonly data: Uint8Array
  readonly ttlMs: number
  /** The addressed user's earlier identities. Mail that is queued for them is redirected. */
  readonly formerIds: readonly PeerId[]
}

/** Mail to a user whose peer id could not be looked up yet. */
export interface UnaddressedMail extends Omit<OutgoingMail, 'to' | 'formerIds'> {
  readonly to?: undefined
  readonly userId: string
  /** True if our other devices should get a copy once the recipient is known. */
  readonly copyToSelf: boolean
}

export interface ReceivedMail {
  readonly from: PeerId
  /** The sender's user, as confirmed by a room that we share, or by the edge's user directory. */
  readonly userId: string | undefined
  readonly id: string
  readonly data: Uint8Array
  readonly via: Via
  /** True if the inbox keeps the mail until a tab reports it as handled. */
  readonly isStored: boolean
  /** True if the leader has offered earlier mail that no tab has finished yet. */
  readonly followsUnfinished?: boolean
}

/** A connected tab of a peer, and the user as whom it is logged in. */
export interface PeerTab {
  readonly peer: PeerId
  readonly connectionId: string
  readonly userId: string | undefined
}

export type ToLeader =
  | { readonly kind: 'send'; readonly mail: OutgoingMail | UnaddressedMail }
  | { readonly kind: 'cancel'; readonly id: string }
  /** The application has handled or refused some received mail. */
  | {
      readonly kind: 'messageFinished'
      readonly from: PeerId
      readonly id: string
      readonly status: 'handled' | 'refused'
    }
  /** A tab listens for mail, but not on this mail's channel. */
  | { readonly kind: 'messageUnclaimed'; readonly from: PeerId; readonly id: string }
  /** This channel has a listener for receipts, so the leader should repeat the stored ones. */
  | { readonly kind: 'replayReceipts'; readonly channel: string }
  /** The application has had this receipt, so the leader can delete it. */
  | { readonly kind: 'deleteReceipt'; readonly receiptNumber: number }
  /** A peer's tab says that it does not run mail. The leader answers only if it believes that. */
  | { readonly kind: 'checkNoMailClaim'; readonly tab: PeerTab }
  /** Asks for the received mail that no tab has handled yet. */
  | { readonly kind: 'replayMessages' }
  /** Asks the leader to acknowledge all received mail now, instead of after the usual delay. */
  | { readonly kind: 'flushAcks' }

/**
 * Tabs pass this mail to the application. The leader sends it for mail in the inbox, and any tab
 * for mail that only it has seen.
 */
interface Deliver {
  readonly kind: 'deliver'
  readonly mail: ReceivedMail
}

export type FromLeader =
  /** The mail has reached a device or its mailbox, so `send()` can resolve. */
  | { readonly kind: 'sent'; readonly id: string }
  /** The user of some unaddressed mail has been found. */
  | { readonly kind: 'recipientFound'; readonly id: string; readonly to: PeerId }
  /** The mail never entered the outbox. */
  | { readonly kind: 'outboxRejected'; readonly id: string; readonly failure: Failure }
  /** `failure` is the error for a `send()` that is still waiting. */
  | {
      readonly kind: 'receipt'
      readonly receipt: ChannelReceipt
      readonly failure?: Failure | undefined
    }
  | Deliver
  /** Tabs refuse this mail if it is still waiting for a listener. */
  | { readonly kind: 'refuseIfUnclaimed'; readonly from: PeerId; readonly id: string }
  /** Answers `checkNoMailClaim`. Messages may take the link to this tab. */
  | { readonly kind: 'noMailClaimConfirmed'; readonly tab: PeerTab }
  /** A new device of our user has taken over the mailbox of another. */
  | { readonly kind: 'deviceReplaced'; readonly replacement: DeviceReplacement }
  /** Answers `flushAcks`. */
  | { readonly kind: 'acksFlushed' }

export type TabMessage =
  | FromLeader
  | { readonly kind: 'toLeader'; readonly message: ToLeader }
  /** There is a new leader, to which the other tabs hand their pending work again. */
  | { readonly kind: 'elected' }
