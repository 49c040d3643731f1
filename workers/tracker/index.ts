// The route of the WebTorrent tracker. docs/compat/tracker.md shows its use.

import { oneOf } from '../../protocol/core/settings/setting-types.ts'
import type { EdgeContext, EdgeFeature, Env } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { type CompatObjects, openCompatSocket } from '../core/routes/compat-socket.ts'
import { SOCKET } from '../core/routes/rooms.ts'
import { described, networkName, text } from '../core/schema.ts'

interface Bindings extends Env {
  readonly TRACKERS: CompatObjects
  readonly COMPAT_TRACKER?: string
}

export const tracker: EdgeFeature = {
  name: 'tracker',
  objects: { TRACKERS: 'Tracker' },
  settings: {
    COMPAT_TRACKER: oneOf(
      '`off`: refuses clients of the [WebTorrent tracker](compat/tracker.md)',
      ['on', 'off'],
      'on',
    ),
  },
  routes: {
    'GET /compat/tracker': {
      summary: 'Open the WebSocket of a WebTorrent tracker',
      priority: 'high',
      query: { network: networkName, token: described('On a closed edge: an access token', text()) },
      answers: { 101: SOCKET },
      errors: { 403: ['forbidden'], 426: ['upgrade-required'] },
      handler: openSocket,
    },
  },
}

async function openSocket(c: EdgeContext): Promise<Response> {
  const env = c.env as Bindings
  if (env.COMPAT_TRACKER === 'off') return refuse(c, 403, 'forbidden', 'COMPAT_TRACKER is off on this edge')
  return openCompatSocket(c, env.TRACKERS, 'compat/tracker', c.get('network'))
}
