// Keeps the senders of an RTCPeerConnection in step with the tracks of the shared streams.

/**
 * The total video bitrate for all receivers of a stream. Most internet connections can upload at
 * twice this rate.
 */
export const VIDEO_BITS_PER_SECOND = 3_000_000
/** Video is unusable below this rate. */
const VIDEO_BITS_PER_SECOND_MIN = 150_000

export interface OutgoingStreams {
  readonly streams: readonly MediaStream[]
  /** How many endpoints receive from us in all calls together, which decides the video's quality. */
  readonly receiverCount: number
}

/** The tracks that one call sends. */
export class OutgoingTracks {
  /** The senders of the tracks of each stream. */
  readonly #senders = new Map<MediaStream, Set<RTCRtpSender>>()
  #receiverCount = 1

  get isEmpty(): boolean {
    return this.#senders.size === 0
  }

  /** Removes what is no longer shared, and then adds what is new. */
  async update(
    connection: RTCPeerConnection,
    { streams, receiverCount }: OutgoingStreams,
  ): Promise<void> {
    for (const [stream, senders] of this.#senders) {
      const isShared = streams.includes(stream)
      const wantedTracks = isShared ? stream.getTracks() : []
      await replaceOrRemoveTracks(connection, wantedTracks, senders)

      if (!isShared) {
        this.#senders.delete(stream)
      }

      if (hasClosed(connection)) {
        return
      }
    }

    for (const stream of streams) {
      const senders = this.#senders.get(stream) ?? new Set()
      this.#senders.set(stream, senders)
      addTracks(connection, stream, senders)
    }

    this.#receiverCount = receiverCount
    await this.scaleVideos()
  }

  /** Sends the same streams over a connection that has replaced the previous one. */
  moveTo(connection: RTCPeerConnection): void {
    for (const [stream, senders] of this.#senders) {
      senders.clear()
      addTracks(connection, stream, senders)
    }
  }

  async scaleVideos(): Promise<void> {
    for (const senders of this.#senders.values()) {
      for (const sender of senders) {
        await scaleVideo(sender, this.#receiverCount)
      }
    }
  }
}

/** A connection can close during any `await`. Adding or removing a track would then throw. */
function hasClosed(connection: RTCPeerConnection): boolean {
  return connection.signalingState === 'closed'
}

function isBeingSent(track: MediaStreamTrack, senders: Iterable<RTCRtpSender>): boolean {
  return [...senders].some((sender) => sender.track === track)
}

/**
 * Starts sending the tracks that none of the stream's senders has yet.
 *
 * `addTrack` lets a track share a transceiver with one of the peer's, so that the first offer and
 * its answer set up both directions. A later track gets a transceiver that only sends, because the
 * offer that adds it may be rolled back. On a shared transceiver, Chromium 156 then keeps decoding
 * the peer's video, but never passes it to the track again (2027-01-04).
 */
function addTracks(
  connection: RTCPeerConnection,
  stream: MediaStream,
  senders: Set<RTCRtpSender>,
): void {
  for (const track of stream.getTracks()) {
    if (isBeingSent(track, senders)) {
      continue
    }

    // `addTrack` also throws if we already send the track as part of another stream.
    const isFirstNegotiation = connection.remoteDescription === null
    if (isFirstNegotiation && !isBeingSent(track, connection.getSenders())) {
      senders.add(connection.addTrack(track, stream))
    } else {
      const { sender } = connection.addTransceiver(track, {
        direction: 'sendonly',
        streams: [stream],
      })
      senders.add(sender)
    }
  }
}

/**
 * Stops sending the tracks that are no longer wanted. If there is a new track of the same kind,
 * it takes over the sender, which needs no negotiation. Otherwise the sender is removed.
 */
async function replaceOrRemoveTracks(
  connection: RTCPeerConnection,
  wantedTracks: readonly MediaStreamTrack[],
  senders: Set<RTCRtpSender>,
): Promise<void> {
  for (const sender of senders) {
    if (wantedTracks.some((track) => track === sender.track)) {
      continue
    }

    const replacement = wantedTracks.find(
      (track) => track.kind === sender.track?.kind && !isBeingSent(track, senders),
    )

    // If the browser refuses, the sender keeps its old track and is removed below. `addTracks`
    // later gives the replacement a sender of its own.
    if (replacement !== undefined) {
      await sender.replaceTrack(replacement).catch(() => {})
    }

    if (hasClosed(connection)) {
      return
    }

    const isReplaced = replacement !== undefined && sender.track === replacement
    if (isReplaced) {
      continue
    }

    removeSender(connection, sender)
    senders.delete(sender)
  }
}

/**
 * A transceiver without a track would stay in every later offer, whereas the place of a stopped one
 * is used again. One that also receives must stay, but only the first negotiation makes those.
 */
function removeSender(connection: RTCPeerConnection, sender: RTCRtpSender): void {
  const transceiver = connection.getTransceivers().find((each) => each.sender === sender)
  if (transceiver?.direction === 'sendonly') {
    transceiver.stop()
  } else {
    connection.removeTrack(sender)
  }
}

/** A canvas that shows text can say so with its `contentHint`. */
function isScreen(track: MediaStreamTrack): boolean {
  return 'displaySurface' in track.getSettings() || ['detail', 'text'].includes(track.contentHint)
}

/**
 * Lowers the resolution and bitrate as the number of receivers grows, because we send a copy to
 * each receiver. The browser adapts both settings further to each connection.
 */
async function scaleVideo(sender: RTCRtpSender, receiverCount: number): Promise<void> {
  if (sender.track?.kind !== 'video') {
    return
  }

  const parameters = sender.getParameters()
  const [encoding] = parameters.encodings
  if (encoding === undefined) {
    return // Firefox has no encodings before the first offer.
  }

  encoding.maxBitrate = Math.max(VIDEO_BITS_PER_SECOND_MIN, VIDEO_BITS_PER_SECOND / receiverCount)

  // The factor applies to both width and height, so the pixels fall in step with the bitrate. A
  // screen loses frames instead, because its text must stay readable.
  encoding.scaleResolutionDownBy = isScreen(sender.track) ? 1 : Math.sqrt(receiverCount)

  try {
    await sender.setParameters(parameters)
  } catch (error) {
    // A negotiation can invalidate the parameters that we have read. They are set again when the
    // streams or receivers next change.
    const { name } = error as Error
    if (name !== 'InvalidStateError' && name !== 'InvalidModificationError') {
      throw error
    }
  }
}
