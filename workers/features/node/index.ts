// Returns a Node peer's public IP address, which the peer needs for TCP hole punching. A Worker
// cannot see the client's port.

import * as v from 'valibot'
import type { EdgeFeature } from '../../core/feature.ts'
import { route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'

const ADDRESS = s.titled('Address', {
  address: s.described(
    'An IPv4 or IPv6 address. Absent if the edge does not know it',
    v.optional(v.string()),
  ),
})

export const node: EdgeFeature = {
  name: 'node',
  routes: {
    'GET /v1/address': route({
      summary: 'Get the public IP address of the caller',
      access: 'public',
      responses: { 200: s.json("The caller's public address", ADDRESS) },
      handler: (c) => c.json({ address: c.req.header('CF-Connecting-IP') }),
    }),
  },
}
