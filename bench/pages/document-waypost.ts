// A shared text with Waypost. The page has a persistent identity, so it also stores the document on
// the device.

import { openDocument } from '../../client/features/documents/index.ts'
import { createClient } from '../../client/index.ts'
import { run } from './editor.ts'

/** A result of `crypto.randomUUID()`, as the guide recommends. */
const PASSWORD = '7c0f6a52-93d1-4b8e-a6f4-2d5e81c3b907'

run(async (server, name) => {
  const waypost = createClient({ edge: `${server}/edge`, identity: 'me' })
  return openDocument(waypost.room(name, { password: PASSWORD }))
})
