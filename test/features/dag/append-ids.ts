// Append ids for the vertices that tests make without a client.

import { type AppendId, createAppendId } from '../../../protocol/features/dag/crypto/wire.ts'

/** The number is the id's time, which alone tells these ids apart. */
export const appendIdOf = (number: number): AppendId => createAppendId(number, () => {})
