// The default limits of a PartyKit room. Its class can replace single ones with `static socketLimits`.

import { MIB } from '../../core/base/units.ts'
import { SIGNALING_LIMITS, type SocketLimits } from '../../core/edge/compat/limits.ts'

export const PARTY_LIMITS: SocketLimits = {
  ...SIGNALING_LIMITS,
  frameLengthMax: MIB,
  // A game may send a frame for each picture.
  frames: { perSecond: 200, burst: 2_000 },
  bytes: { perSecond: MIB, burst: 8 * MIB },
  // The application must not lose a message without notice.
  dropsExcess: false,
  // partysocket sends no pings.
  silenceMs: Number.POSITIVE_INFINITY,
}
