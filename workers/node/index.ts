// Tells a Node peer its public address, for TCP through NATs. A Worker does not see the port.

import type { EdgeFeature } from '../core/feature.ts'
import { described, json, object, optional, text } from '../core/schema.ts'

const ADDRESS = object({ address: optional(described('IPv4 or IPv6. Absent if unknown', text())) }, 'Address')

export const node: EdgeFeature = {
  name: 'node',
  routes: {
    'GET /v1/address': {
      summary: 'From which address does this request come?',
      access: 'public',
      answers: { 200: json("The caller's public address", ADDRESS) },
      handler: (c) =>
        c.json({ address: c.req.header('CF-Connecting-IP') }, 200, { 'Cache-Control': 'no-store' }),
    },
  },
}
