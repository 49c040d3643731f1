// The events of a history. Clients record some (../clients/workload.ts), and the cluster records
// the others (../cluster.ts).

/**
 * Names one client instance. For example, `ada.2` is the client that replaced `ada.1` after a
 * crash.
 */
export type ClientName = string

/**
 * Identifies a call and the message that it sends. For example, `ada.2:17` is the 17th call of
 * `ada.2`.
 */
export type Key = `${ClientName}:${number}`

export const senderOf = (key: Key): ClientName => key.slice(0, key.indexOf(':'))
export const numberOf = (key: Key) => Number(key.slice(key.indexOf(':') + 1))

/**
 * The kinds of messages. A `unicast` is a room channel's `send` with the option `to`, and a
 * `broadcast` is one without it.
 */
export type MessageKind = 'unicast' | 'broadcast' | 'request' | 'stream' | 'file' | 'mail' | 'topic'

export type CallKind =
  | MessageKind
  | 'read-stream'
  | 'accept-file'
  | 'publish'
  | 'resolve'
  | 'post'
  | 'vote'
  | 'churn'
  | 'open-room'
  | 'open-topic'
  | 'open-document'
  | 'open-agreement'

export interface CallDetails {
  /** The recipient. This is a client name, or an identity in the case of mail and DHT names. */
  readonly to?: string
  /** True for mail that is addressed by user id, and copied to the sender's other devices. */
  readonly isToUser?: boolean
  /** The members of the room at the time of a broadcast, by connection id. */
  readonly members?: readonly string[]
}

export interface CallResult {
  /** The id of a message, to which its receipts refer. */
  readonly id?: string
  readonly via?: string
  readonly reply?: unknown
  /** The sequence number of a DHT name, as a string because JSON has no bigint. */
  readonly sequence?: string
  /** The number of the decision that a vote led to. */
  readonly decision?: number
}

/**
 * `connectionId` identifies the peer. `name` and `version` come from its presence, which may lag
 * behind.
 */
export interface PeerSighting {
  readonly connectionId: string
  readonly name: ClientName | undefined
  readonly version: number | undefined
}

export type ClientEvent =
  | ({ readonly type: 'call'; readonly key: Key; readonly kind: CallKind } & CallDetails)
  | ({ readonly type: 'resolved'; readonly key: Key } & CallResult)
  /** `code` is undefined if the error is not a WaypostError. */
  | {
      readonly type: 'rejected'
      readonly key: Key
      readonly code: string | undefined
      readonly message: string
    }
  | {
      readonly type: 'received'
      readonly key: Key
      readonly kind: MessageKind
      readonly via: string | undefined
      readonly isIntact: boolean
    }
  /**
   * The client got a copy of mail that another tab or device of its user has sent to the user `to`.
   */
  | { readonly type: 'copy'; readonly key: Key; readonly to: string | undefined }
  | { readonly type: 'receipt'; readonly id: string; readonly state: string }
  /**
   * The event `present` means that the peer was already in `room.peers` when the room became ready.
   */
  | ({
      readonly type: 'peer'
      readonly event: 'present' | 'join' | 'update' | 'leave' | 'missed'
    } & PeerSighting)
  /** The room emitted `missed` without a peer. */
  | { readonly type: 'missed-log' }
  | { readonly type: 'topic-missed' }
  /**
   * The client's event loop did not run for this long, because it was frozen or the machine was
   * busy.
   */
  | { readonly type: 'lag'; readonly ms: number }
  /** The client has switched to the edge at this index in its list. */
  | { readonly type: 'edge'; readonly index: number }
  | {
      readonly type: 'state'
      readonly of: string
      readonly state: string
      readonly error: string | undefined
    }
  /** The client's edits, up to the count in `edits`, have been saved at the given level. */
  | { readonly type: 'saved'; readonly level: 'memory' | 'device' | 'edge'; readonly edits: number }
  /**
   * The document's content as loaded from the device, as loaded from the edge alone, or as it was
   * at the end of the run.
   */
  | {
      readonly type: 'content'
      readonly source: 'device' | 'edge' | 'end'
      readonly edits: readonly Key[]
    }
  /** The whole feed at the end of the run. */
  | { readonly type: 'posts'; readonly count: number; readonly keys: readonly Key[] }
  | { readonly type: 'decision'; readonly number: number; readonly key: Key }

export type ClusterEvent =
  /** Tabs and processes with the same `device` share its storage. */
  | {
      readonly type: 'started'
      readonly client: ClientName
      readonly identity: string
      readonly device: string
      readonly hasLogin?: boolean
    }
  | { readonly type: 'ended'; readonly client: ClientName; readonly how: 'killed' | 'closed' }
  | {
      readonly type: 'fault'
      readonly id: number
      readonly kind: string
      readonly clients: readonly ClientName[]
    }
  | { readonly type: 'healed'; readonly id: number }
  /** All clients are connected and agree. Until the next fault, no call may fail. */
  | { readonly type: 'converged' }
  /**
   * A violation that needs no analysis, such as an uncaught error or a process that does not exit.
   */
  | { readonly type: 'violation'; readonly rule: string; readonly text: string }

export type Event = (ClientEvent & { readonly client: ClientName }) | ClusterEvent

export type Recorded<Type extends Event['type'] = Event['type']> = Extract<
  Event,
  { type: Type }
> & {
  readonly atMs: number
}

export interface Violation {
  readonly rule: string
  readonly text: string
}
