// Keeps the senders of an RTCPeerConnection in step with the tracks of a shared stream.

/**
 * The total video bitrate for all receivers of a stream. Most internet connections can upload at
 * twice this rate.
 */
const VIDEO_BITS_PER_SECOND = 3_000_000
/** Video is unusable below this rate. */
const VIDEO_BITS_MIN = 150_000

function isBeingSent(track: MediaStreamTrack, senders: Iterable<RTCRtpSender>): boolean {
  return [...senders].some((sender) => sender.track === track)
}

/** Starts sending the tracks that none of the stream's senders has yet. */
export function addTracks(
  connection: RTCPeerConnection,
  stream: MediaStream,
  senders: Set<RTCRtpSender>,
): void {
  for (const track of stream.getTracks()) {
    if (isBeingSent(track, senders)) {
      continue
    }

    // `addTrack` throws if we already send the track as part of another stream.
    if (isBeingSent(track, connection.getSenders())) {
      senders.add(connection.addTransceiver(track, { streams: [stream] }).sender)
    } else {
      senders.add(connection.addTrack(track, stream))
    }
  }
}

/**
 * Stops sending whatever is not in `tracks`. A new track of the same kind takes over the sender,
 * which needs no negotiation.
 */
export async function replaceOrRemoveTracks(
  connection: RTCPeerConnection,
  tracks: readonly MediaStreamTrack[],
  senders: Set<RTCRtpSender>,
): Promise<void> {
  for (const sender of senders) {
    if (tracks.some((track) => track === sender.track)) {
      continue
    }

    const replacement = tracks.find(
      (track) => track.kind === sender.track?.kind && !isBeingSent(track, senders),
    )

    // If the browser refuses, the track gets a new sender.
    if (replacement !== undefined) {
      await sender.replaceTrack(replacement).catch(() => {})
    }

    const isReplaced = sender.track === replacement
    if (isReplaced) {
      continue
    }

    connection.removeTrack(sender)
    senders.delete(sender)
  }
}

/**
 * Lowers the resolution and bitrate as the number of receivers grows, because we send a copy to
 * each receiver. The browser adapts both settings further to each connection.
 */
export async function scaleVideo(sender: RTCRtpSender, receivers: number): Promise<void> {
  if (sender.track?.kind !== 'video') {
    return
  }

  const parameters = sender.getParameters()
  const [encoding] = parameters.encodings
  if (encoding === undefined) {
    return // Firefox has no encodings before the first offer.
  }

  encoding.maxBitrate = Math.max(VIDEO_BITS_MIN, VIDEO_BITS_PER_SECOND / receivers)
  // The factor applies to both width and height, so the pixels fall in step with the bitrate.
  encoding.scaleResolutionDownBy = Math.sqrt(Math.max(1, receivers))

  // This fails during a negotiation. The parameters are set again when the streams or receivers
  // next change.
  await sender.setParameters(parameters).catch(() => {})
}
