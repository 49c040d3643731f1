// The signaling server for unmodified y-webrtc clients: docs/compat/y-webrtc.md.

import { oneOf } from '../../protocol/core/settings/setting-types.ts'
import type { EdgeFeature, Env } from '../core/feature.ts'
import { type CompatObjects, passSocket, refuseIfOff } from '../core/routes/compat-socket.ts'
import { networkName, text } from '../core/schema.ts'

interface Bindings extends Env {
  readonly Y_WEBRTC_HUBS: CompatObjects
}

export const yWebrtc: EdgeFeature = {
  name: 'y-webrtc',
  objects: { Y_WEBRTC_HUBS: 'YWebrtcHub' },
  settings: {
    COMPAT_Y_WEBRTC: oneOf('`off` refuses [y-webrtc](compat/y-webrtc.md) clients', ['on', 'off'], 'on'),
  },
  routes: {
    'GET /compat/y-webrtc': {
      summary: 'Open the signaling socket of a y-webrtc client',
      access: { compatRoom: () => 'compat/y-webrtc' },
      priority: 'high',
      query: { network: networkName, token: text() },
      answers: { 101: { description: 'The socket' } },
      errors: { 403: ['forbidden'], 426: ['upgrade-required'] },
      // The client reconnects without a delay if its socket was open for a moment.
      socketRefusal: 'status',
      handler: (c) =>
        refuseIfOff(c, 'COMPAT_Y_WEBRTC') ??
        passSocket(c, (c.env as Bindings).Y_WEBRTC_HUBS, 'compat/y-webrtc'),
    },
  },
}
