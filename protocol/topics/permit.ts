// A *permit* is the edge's signed statement that a client may read a topic. Subscribers pass
// messages to each other over direct links, where the edge cannot check access, so they show each
// other their permits. An edge that admits everyone issues none.

import * as t from '../core/base/codec.ts'
import { SIZES } from '../core/crypto/suite.ts'

/** The signature also covers the topic and the holder, which the verifier already knows. */
export const PERMIT = t.record({
  /** Both times are on the edge's clock. */
  issuedAtMs: t.u64,
  expiresAtMs: t.u64,
  signature: t.bytes(SIZES.compactSignature),
})

/**
 * The client to which a permit is issued. A link proves both of its ids. The peer id alone would
 * not do, because a removed device shares that with its user's other devices.
 */
export interface PermitHolder {
  readonly peer: string
  readonly connectionId: string
}

export type Permit = t.Infer<typeof PERMIT>
export type PermitPeriod = Omit<Permit, 'signature'>
