// The messages between the tabs of one device, and the channel that carries them. mail.ts handles
// both ends. The leader also sends these messages to itself, so that mail works in the same way
// whichever tab the application is in.

import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { Failure, NewMessage } from '../../../protocol/mail/outbox/types.ts'
import type { ChannelReceipt } from '../../../protocol/mail/routing.ts'
import type { DeviceReplacement } from '../../features/users/index.ts'
import { type FeatureHost, loadCode, openTabChannel, type Via } from '../../host/index.ts'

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
  /** No tab may go on sending this mail, or hand it to a later leader. */
  | { readonly kind: 'cancelled'; readonly id: string }
  /** There is a new leader, to which the other tabs hand their pending work again. */
  | { readonly kind: 'elected' }

// ---- the channel --------------------------------------------------------------------------------

export interface MailTabs {
  post(message: TabMessage): void
  /** Resolves when this tab has received everything that other tabs have posted so far. */
  drain(): Promise<void>
  close(): Promise<void>
}

type Broadcast =
  | { readonly kind: 'message'; readonly device: string; readonly message: TabMessage }
  /** The marker that `drain` posts to its own tab. The other tabs ignore it. */
  | { readonly kind: 'marker'; readonly tab: number }

/** Tells this Node process, or this worker thread, from the others. */
const PROCESS_ID = String(Math.random())

/** Opens the channel to this identity's other tabs, and in Node to its other processes. */
export function connectTabs(
  host: FeatureHost,
  device: string,
  receive: (message: TabMessage) => void,
): MailTabs {
  const { self, storage } = host
  const name = `${self.id} ${self.network}`

  // Only a storage in Node can be shared by processes.
  const isSharedByProcesses = storage.processes !== undefined
  return isSharedByProcesses
    ? connectAcrossProcesses(host, name, device, receive)
    : connectByBroadcast(name, device, receive)
}

function connectAcrossProcesses(
  host: FeatureHost,
  name: string,
  device: string,
  receive: (message: TabMessage) => void,
): MailTabs {
  let isClosed = false

  // A broadcast would also reach worker threads, which count as other processes, and would get each
  // message twice. The id in the channel's name prevents that.
  const local = connectByBroadcast(`${name} ${PROCESS_ID}`, device, receive)

  // `remote` reaches the other processes. It resolves to undefined if it could not be opened.
  const onFailure = host.report.failure('reaching other processes')
  const options = { storage: host.storage, processId: PROCESS_ID, receive, onFailure }
  const remote = loadCode(() => import('./processes.ts'))
    .then(({ ProcessChannel }) => new ProcessChannel(options))
    .catch(onFailure)

  return {
    post: (message) => {
      if (!isClosed) {
        local.post(message)
        void remote.then((channel) => channel?.post(message))
      }
    },
    drain: async () => {
      await Promise.all([local.drain(), remote.then((channel) => channel?.drain())])
    },
    close: async () => {
      isClosed = true
      await Promise.all([local.close(), remote.then((channel) => channel?.close())])
    },
  }
}

/**
 * Messages are tagged with the device id, because one Node process may open the same identity from
 * two directories, which count as separate devices.
 */
function connectByBroadcast(
  name: string,
  device: string,
  receive: (message: TabMessage) => void,
): MailTabs {
  const channel = openTabChannel(`waypost mail ${name}`)
  if (channel === undefined) {
    return { post() {}, drain: async () => {}, close: async () => {} }
  }

  // A channel does not receive its own messages, so `drain` posts a marker from a second channel.
  // The marker arrives after everything that the other tabs have already posted.
  const markerChannel = new BroadcastChannel(channel.name)
  const tab = Math.random()
  const pendingDrains: (() => void)[] = []
  let isClosed = false

  channel.onmessage = ({ data }: MessageEvent<Broadcast>) => {
    if (data.kind === 'message' && data.device === device && !isClosed) {
      receive(data.message)
    } else if (data.kind === 'marker' && data.tab === tab) {
      pendingDrains.shift()?.()
    }
  }

  // Node queues a channel's messages until it has a listener, so we discard them.
  markerChannel.onmessage = () => {}

  // In Node, these channels must not keep the process alive.
  unref(channel)
  unref(markerChannel)

  return {
    post: (message) => {
      if (!isClosed) {
        channel.postMessage({ kind: 'message', device, message } satisfies Broadcast)
      }
    },
    drain: () =>
      new Promise((resolve) => {
        if (isClosed) {
          return resolve()
        }

        pendingDrains.push(resolve)
        markerChannel.postMessage({ kind: 'marker', tab } satisfies Broadcast)
      }),
    close: async () => {
      isClosed = true
      markerChannel.close()
      channel.close()

      for (const resolve of pendingDrains.splice(0)) {
        resolve()
      }
    },
  }
}

function unref(channel: BroadcastChannel & { unref?(): void }): void {
  channel.unref?.()
}
