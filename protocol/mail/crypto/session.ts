// The state of an encrypted session with one peer. All objects are immutable. A change returns a new object.

/** Keys of one turn: `tags` finds the turn's messages, and `headers` encrypts their headers. */
export interface HeaderKeys {
  readonly tags: Uint8Array
  readonly headers: Uint8Array
}

/** The key of a message that was skipped, because it may arrive late. */
export interface Skipped {
  readonly number: number
  readonly key: Uint8Array
  readonly untilMs: number
}

/** The receiving keys of one turn. A turn is all that the peer sends between two messages of ours. */
export interface ReceivingChain {
  readonly turn: number
  /** Undefined for turn 0, whose messages are found by our prekeys. */
  readonly headerKeys: HeaderKeys | undefined
  /** The key of message number `next`. Undefined after the turn has ended. */
  readonly key: Uint8Array | undefined
  readonly next: number
  readonly skipped: readonly Skipped[]
}

/** Introduces this client to a new peer. Each message repeats it until the peer answers. */
export interface Introduction {
  readonly signedPrekey: Uint8Array
  /** All zeros without a one-time prekey. Then the ciphertext and the secret are zeros too. */
  readonly oneTimeId: Uint8Array
  readonly ciphertext: Uint8Array
  readonly oneTimeSecret: Uint8Array
  /** The encoded `InitialMessage`, not encrypted yet. */
  readonly initialMessage: Uint8Array
  readonly untilMs: number
}

/** It is our turn: the last message of the session is ours. */
export interface Speaking {
  readonly kind: 'speaking'
  /** The key of message number `next` in our turn. */
  readonly key: Uint8Array
  readonly next: number
  /** Number of messages in our previous turn. */
  readonly before: number
  /** Undefined for turn 0, which has an introduction instead. */
  readonly headerKeys: HeaderKeys | undefined
  readonly introduction: Introduction | undefined
  /** Each message of the turn has these: a secret that is encapsulated to the peer's last key, and our new key. */
  readonly ciphertext: Uint8Array
  readonly ratchetKey: Uint8Array
  /** The seed of our new key. It is deleted when the peer answers. */
  readonly seed: Uint8Array
  /** Finds the messages of the peer's answer. */
  readonly answer: HeaderKeys
}

/** It is the peer's turn: the last message of the session is the peer's. */
export interface Listening {
  readonly kind: 'listening'
  /** Our next turn encapsulates its secret to this key. */
  readonly peerKey: Uint8Array
  /** Number of messages in our last turn. */
  readonly before: number
}

export interface Session {
  readonly id: Uint8Array
  readonly begun: 'here' | 'there'
  /** The peer's `life`, or 0 before it has sent a message in this session. */
  readonly peerLife: number
  /** The number of the latest turn, ours or the peer's. */
  readonly turn: number
  readonly root: Uint8Array
  readonly phase: Speaking | Listening
  /** The peer's turns, the newest first. Only the newest can be open. */
  readonly receiving: readonly ReceivingChain[]
}

/** All state that we keep for one peer. */
export interface Correspondence {
  /** The 32 bytes of its PeerId. */
  readonly peer: Uint8Array
  /** When this state was created, in milliseconds by our clock. A client that lost its state has a later one. */
  readonly life: number
  /** The peer's mailbox, from its latest introduction. */
  readonly mailbox: Uint8Array | undefined
  /** The last used first. */
  readonly sessions: readonly Session[]
}
