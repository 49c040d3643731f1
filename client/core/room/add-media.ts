// Checks the arguments of `room.addMedia()`, and passes the stream to the feature `calls`.

import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Fields, Room } from '../api.ts'
import type { FeatureName } from '../base/missing-feature.ts'
import { checkOptions } from '../base/options.ts'
import { distinctRecipients } from '../channels/recipients.ts'
import type { ClientFeatures } from '../extensions.ts'

/**
 * Maximum size of a media stream's metadata, which is repeated in every offer and answer of a call.
 */
const MEDIA_METADATA_BYTES_MAX = 3_000

export interface MediaServices {
  readonly features: ClientFeatures | undefined
  requireFeature(feature: FeatureName, what: string): void
}

/** Returns a function that stops sharing the stream. */
export function addMedia(
  client: MediaServices,
  room: Room<Fields>,
  stream: MediaStream,
  options: NonNullable<Parameters<Room['addMedia']>[1]>,
): () => void {
  client.requireFeature('calls', 'addMedia')
  checkOptions('addMedia', options, ['to', 'metadata'])

  const metadata = encodeCbor([options.metadata], 'metadata')
  if (metadata.length > MEDIA_METADATA_BYTES_MAX) {
    throw new RangeError(`addMedia: metadata must have at most ${MEDIA_METADATA_BYTES_MAX} bytes`)
  }

  if (typeof RTCPeerConnection !== 'function') {
    throw new WaypostError('unsupported', 'this runtime has no RTCPeerConnection')
  }

  const recipients = options.to === undefined ? undefined : distinctRecipients(options.to)
  const sharing = client.features?.extensions.addMedia?.(room, stream, recipients, metadata)

  return () => {
    void sharing?.then((stop) => stop())
  }
}
