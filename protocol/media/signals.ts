// The *signals* with which the two ends of a call negotiate it. They travel as JSON over the link
// between the peers.

export interface Signal extends SignalContent {
  /** The number of the sender's call. */
  readonly from: number
  /** The number of the receiver's call, once the sender knows it. */
  readonly to?: number | undefined
}

/** A signal without any of these fields only tells the receiver the number of the sender's call. */
export interface SignalContent {
  readonly description?: Description
  /** Accompanies a description, and lists all streams that its sender shares. */
  readonly streams?: readonly ListedStream[]
  /** An ICE candidate, which only the browser reads. */
  readonly candidate?: object
  /** Asks the other side to restart ICE, because only one of the two may do that. */
  readonly needsIceRestart?: boolean
}

/** A WebRTC session description. */
export interface Description {
  readonly type: 'offer' | 'answer' | 'pranswer' | 'rollback'
  readonly sdp?: string
}

export interface ListedStream {
  readonly id: string
  readonly room: string
  /** The application's metadata, as CBOR in base64url. */
  readonly metadata: string
}
