// The state of an encrypted session with one peer. All objects are immutable. A change returns a new object.

/** Keys of one turn: `tags` finds the turn's messages, and `headers` encrypts their headers. */
export interface HeaderKeys {
  readonly tags: Uint8Array
  readonly headers: Uint8Array
}

/** The key of a skipped message, retained in case the message arrives late. */
export interface Skipped {
  readonly number: number
  readonly key: Uint8Array
  readonly untilMs: number
}

/**
 * The receiving keys of one turn. A turn is a run of messages that one side sends before it receives a reply.
 */
export interface ReceivingChain {
  readonly turn: number
  /** Undefined for turn 0, whose messages are recognised through our prekeys. */
  readonly headerKeys: HeaderKeys | undefined
  /** The key of message number `next`. Undefined after the turn has ended. */
  readonly key: Uint8Array | undefined
  readonly next: number
  readonly skipped: readonly Skipped[]
}

/** Introduces this client to a new peer. It is included in every message until the peer replies. */
export interface Introduction {
  readonly signedPrekey: Uint8Array
  /** All zeros if no one-time prekey was used, as are the ciphertext and the secret. */
  readonly oneTimeId: Uint8Array
  readonly ciphertext: Uint8Array
  readonly oneTimeSecret: Uint8Array
  /** The encoded `InitialMessage`, not encrypted yet. */
  readonly initialMessage: Uint8Array
  readonly untilMs: number
}

/** The phase in which we sent the session's most recent message. */
export interface SendingPhase {
  readonly kind: 'sending'
  /** The key of message number `next` in our turn. */
  readonly key: Uint8Array
  readonly next: number
  /** Number of messages in our previous turn. */
  readonly before: number
  /** Undefined for turn 0, which has an introduction instead. */
  readonly headerKeys: HeaderKeys | undefined
  readonly introduction: Introduction | undefined
  /**
   * Included in every message of the turn: a secret encapsulated to the peer's latest key, and our new key.
   */
  readonly ciphertext: Uint8Array
  readonly ratchetKey: Uint8Array
  /** The seed of our new key. It is deleted when the peer answers. */
  readonly seed: Uint8Array
  /** The keys that identify the messages of the peer's reply. */
  readonly answer: HeaderKeys
}

/** The phase in which the peer sent the session's most recent message. */
export interface ReceivingPhase {
  readonly kind: 'receiving'
  /** Our next turn encapsulates its secret to this key. */
  readonly peerKey: Uint8Array
  /** Number of messages in our last turn. */
  readonly before: number
}

export interface Session {
  readonly id: Uint8Array
  readonly begun: 'here' | 'there'
  /** The creation time of the peer's record, or 0 until the peer has sent a message in this session. */
  readonly peerCreatedAtMs: number
  /** The number of the latest turn, ours or the peer's. */
  readonly turn: number
  readonly root: Uint8Array
  readonly phase: SendingPhase | ReceivingPhase
  /** The peer's turns, newest first. Only the newest can still be open. */
  readonly receiving: readonly ReceivingChain[]
}

/** Everything that we store for one device of a peer. */
export interface SessionRecord {
  /** The 32 bytes of the peer's PeerId. */
  readonly peer: Uint8Array
  /** When this record was created, by our clock. A client that has lost its state creates a new record with a later time. */
  readonly createdAtMs: number
  /** The peer's mailbox, from its latest introduction. */
  readonly mailbox: Uint8Array | undefined
  /** Most recently used first. */
  readonly sessions: readonly Session[]
}
