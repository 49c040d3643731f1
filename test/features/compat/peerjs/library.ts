// Describes PeerJS for the shared tests and the benchmark: its frames, its test application, and
// its original server.

import type { CompatApp } from '../../../support/compat/pages.ts'
import type { CompatWire } from '../../../support/compat/wire.ts'

export const PEER_SERVER = 'bench/competitors/peerjs-server.ts'

const candidate = (dst: string, text: string) =>
  JSON.stringify({ type: 'CANDIDATE', dst, payload: { connectionId: 'c', candidate: text } })

export const wire: CompatWire = {
  name: 'peerjs',
  path: (client) => `/compat/peerjs/peerjs?key=peerjs&id=${client}&token=of-${client}`,
  message: (_from, to, _group, text) => candidate(to, text),
  echo: (client, text) => [candidate(client, text)],
  samples: [
    {
      type: 'OFFER',
      src: 'alice',
      dst: 'bob',
      payload: { connectionId: 'c', sdp: { sdp: 'v=0' } },
    },
    { type: 'LEAVE', src: 'bob', dst: 'alice' },
    { type: 'EXPIRE', dst: 'bob', payload: null },
  ],
}

export const app: CompatApp = {
  module: 'test/features/compat/peerjs/page-app.ts',
  edge: { entry: 'test/features/compat/peerjs/logged-worker.edge.ts' },
  sleeps: true,
}
