// Why a client is not admitted. Each check of this folder returns what it checked, or one of these words.

export const ADMISSION_REFUSALS = [
  'malformed', // not of the layout
  'foreign', // made for another use, origin, network or resource
  'expired', // too old or too new; or this address must work for its next pass
  'forged', // not made with a key of this edge, or changed since
  'spent', // this challenge was answered as often as is allowed
  'wrong-proof-of-work', // the work was not done, or was done for another peer
  'wrong-key', // the key or the pass belongs to another peer
  'wrong-signature', // not made by this key over these bytes
] as const

export type AdmissionRefusal = (typeof ADMISSION_REFUSALS)[number]
