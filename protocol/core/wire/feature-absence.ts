// A client normally ignores a message for a feature that it has not opened. A sender that waits for
// an answer can ask to be notified instead, so that it need not wait for a timeout.
//
// Both the request and the notice are one type byte in front of a feature message
// (feature-message.ts). That has its own type, the length of the feature's name, the name, and the
// content. In the notice, the content is empty.

import { concat } from '../base/formats/bytes.ts'
import { SERVICE_FEATURE_ABSENT, SERVICE_FEATURE_EXPECTED } from './frame-registry.ts'

const NAME_LENGTH_AT = 1
const NAME_AT = 2

/** Wraps a feature message, so that its receiver answers if it lacks the feature. */
export function requestAbsenceNotice(featureMessage: Uint8Array): Uint8Array {
  return concat([Uint8Array.of(SERVICE_FEATURE_EXPECTED), featureMessage])
}

/** Returns the answer which says that nobody here listens to this message's feature. */
export function encodeAbsenceNotice(featureMessage: Uint8Array): Uint8Array {
  const nameLength = featureMessage[NAME_LENGTH_AT] ?? 0
  const withoutContent = featureMessage.subarray(0, NAME_AT + nameLength)

  return concat([Uint8Array.of(SERVICE_FEATURE_ABSENT), withoutContent])
}
