// A client normally ignores a message for a feature that it has not opened. A sender that waits for
// an answer can ask to be notified instead, so that it need not wait for a timeout.
//
// Both the request and the notice are one type byte in front of a feature message
// (feature-message.ts). In the notice, that message names the feature and has no content.

import { concat } from '../base/bytes.ts'
import { NO_BYTES } from '../base/units.ts'
import { encodeFeatureMessage } from './feature-message.ts'
import { SERVICE_FEATURE_ABSENT, SERVICE_FEATURE_EXPECTED } from './frame-registry.ts'

/** Wraps a feature message, so that its receiver answers if it lacks the feature. */
export function requestAbsenceNotice(featureMessage: Uint8Array): Uint8Array {
  return concat([Uint8Array.of(SERVICE_FEATURE_EXPECTED), featureMessage])
}

/** Returns the answer which says that nobody here listens to this feature. */
export function encodeAbsenceNotice(feature: string): Uint8Array {
  const emptyMessage = encodeFeatureMessage({ feature, bytes: NO_BYTES })
  return concat([Uint8Array.of(SERVICE_FEATURE_ABSENT), emptyMessage])
}
