// Tests how an application's wrangler configuration is merged with that of the edge.

import { expect, it } from 'vitest'
import { mergeFlags } from '../../cli/worker-config.ts'

it('lets an application choose to fetch from the origin behind its own route', () => {
  const ours = ['no_web_socket_compression', 'global_fetch_strictly_public']
  expect(mergeFlags(ours)).toEqual(ours)
  expect(mergeFlags(ours, ['global_fetch_private_origin'])).toEqual([
    'no_web_socket_compression',
    'global_fetch_private_origin',
  ])
})
