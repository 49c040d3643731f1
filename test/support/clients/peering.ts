// Gives a test the rooms and links behind a client.

import { getClient } from '../../../client/runtime/client.ts'
import { getPeering } from '../../../client/runtime/peering.ts'

export const peeringOf = (waypost: object) => getPeering(getClient(waypost))
