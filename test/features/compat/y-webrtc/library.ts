// Describes y-webrtc for the shared tests and the benchmark: its frames, its test application, and
// its original server.

import type { CompatApp } from '../../../support/compat/pages.ts'
import type { CompatWire } from '../../../support/compat/wire.ts'

export const Y_WEBRTC_SERVER = 'node_modules/y-webrtc/bin/server.js'

const subscribe = (topic: string) => JSON.stringify({ type: 'subscribe', topics: [topic] })
const publish = (topic: string, data: string) => JSON.stringify({ type: 'publish', topic, data })

export const wire: CompatWire = {
  name: 'y-webrtc',
  path: () => '/compat/y-webrtc',
  greeting: (_client, group) => subscribe(group),
  message: (_from, _to, group, text) => publish(group, text),
  echo: (client, text) => [subscribe(`echo ${client}`), publish(`echo ${client}`, text)],
  samples: [
    { type: 'subscribe', topics: ['honest', 'other'] },
    { type: 'unsubscribe', topics: ['honest'] },
    { type: 'publish', topic: 'honest', clients: 1, data: { type: 'announce', from: 'alice' } },
  ],
}

export const app: CompatApp = {
  module: 'test/features/compat/y-webrtc/page-app.ts',
  edge: { entry: 'test/features/compat/y-webrtc/logged-worker.edge.ts' },
  sleeps: true,
}
