// A PartyKit application for the shared tests and the benchmark.

import type { CompatApp } from '../../../support/compat/pages.ts'
import type { CompatWire } from '../../../support/compat/wire.ts'

export const edge = {
  entry: 'test/features/compat/parties/worker.edge.ts',
  classes: ['Chat', 'GameRoom'],
}

export const wire: CompatWire = {
  name: 'parties',
  edge,
  path: (client, group) => `/parties/chat/${group}?_pk=${client}`,
  message: (_from, _to, _group, text) => JSON.stringify({ text }),
  echo: (_client, text) => [text],
  samples: [{ text: 'text', more: { nested: [1] } }],
}

export const app: CompatApp = { module: 'test/features/compat/parties/page-app.ts', edge }
