// Why a record was dropped. A drop changes nothing. An ordered channel is reliable, so a drop on it
// means that someone interferes, and the host gives up the path.

export const RECORD_DROPS = [
  'malformed', // too short, or of an unknown type
  'closed', // the path or the link is closed
  'epoch', // its keys are not known yet, or are erased
  'out-of-order', // not the next one on an ordered channel
  'unopened', // cannot be decrypted: changed, or encrypted with other keys
  'replayed', // received before, or too old to know
] as const

export type RecordDrop = (typeof RECORD_DROPS)[number]
