// The signaling server for unmodified y-webrtc clients: docs/compat/y-webrtc.md.

import { oneOf } from '../../protocol/core/settings/setting-types.ts'
import type { EdgeFeature, Env } from '../core/feature.ts'
import { type CompatObjects, openCompatSocket, refuseSwitchedOff } from '../core/routes/compat-socket.ts'
import { SOCKET } from '../core/routes/rooms.ts'
import { networkName, text } from '../core/schema.ts'

interface Bindings extends Env {
  readonly Y_WEBRTC_HUBS: CompatObjects
  readonly COMPAT_Y_WEBRTC?: string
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
      priority: 'high',
      query: { network: networkName, token: text() },
      answers: { 101: SOCKET },
      errors: { 404: ['not-found'], 426: ['upgrade-required'] },
      handler(c) {
        const env = c.env as Bindings
        if (env.COMPAT_Y_WEBRTC === 'off') return refuseSwitchedOff(c, 'COMPAT_Y_WEBRTC')
        return openCompatSocket(c, env.Y_WEBRTC_HUBS, 'compat/y-webrtc')
      },
    },
  },
}
