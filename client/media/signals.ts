// The messages with which the two ends of a call negotiate it. They travel as JSON over the link
// between the peers.

export interface Signal {
  /** The number of the sender's call, and that of the receiver's once the sender knows it. */
  readonly from: number
  readonly to?: number | undefined
  readonly description?: RTCSessionDescriptionInit
  readonly candidate?: RTCIceCandidateInit
  /** Asks the other side to restart ICE, because only one of the two may do that. */
  readonly needsIceRestart?: boolean
  /** Accompanies a description, and lists the sender's streams. */
  readonly streams?: readonly StreamDetails<string>[]
}

/** In a signal, the metadata is CBOR in base64url. */
export interface StreamDetails<Metadata> {
  readonly id: string
  readonly room: string
  readonly metadata: Metadata
}

export function decodeSignal(bytes: Uint8Array): Signal | undefined {
  try {
    const signal = JSON.parse(new TextDecoder().decode(bytes)) as Signal
    return Number.isSafeInteger(signal.from) ? signal : undefined
  } catch {
    return undefined // The caller counts the signal as malformed.
  }
}
