// A shared text with Liveblocks, which is also stored on the device. It needs their service, so it
// is only built and weighed.

import { createClient } from '@liveblocks/client'
import { getYjsProviderForRoom } from '@liveblocks/yjs'
import { run } from '../pages/editor.ts'

run(async (_server, name) => {
  const { room } = createClient({ authEndpoint: '/auth' }).enterRoom(name)
  return { doc: getYjsProviderForRoom(room, { offlineSupport_experimental: true }).getYDoc() }
})
