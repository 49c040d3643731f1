// A chat with Liveblocks. It needs their service, so it is only built and weighed.

import { createClient } from '@liveblocks/client'

const { room } = createClient({ authEndpoint: '/auth' }).enterRoom('lobby')
room.subscribe('event', ({ event }) => document.body.append(String(event)))
room.broadcastEvent('Hello', { shouldQueueEventIfNotReady: true })
