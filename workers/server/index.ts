// The routes that `waypost/server` calls, from within this Worker or over HTTPS.

import { JOB_BYTES_MAX } from '../../protocol/server/jobs.ts'
import { BACKEND_SETTINGS } from '../../protocol/server/settings.ts'
import type { EdgeFeature, Routes } from '../core/feature.ts'
import * as s from '../core/schema.ts'
import { serverAttachmentRoutes } from './attachments.ts'
import { forwardJob } from './jobs.ts'
import { loginRoutes } from './logins.ts'
import { onlineRoute } from './online.ts'
import { roomKeyHooks, roomKeyRoute } from './room-keys.ts'
import { userRoutes } from './users.ts'

const routes: Routes = {
  ...loginRoutes,
  ...userRoutes,
  ...serverAttachmentRoutes,
  'POST /v1/rooms/:room/document': roomKeyRoute,
  'POST /v1/server/online': onlineRoute,
  'POST /v1/server/jobs': {
    summary: "Have the backend's client do a job, such as sending a message",
    access: 'server',
    query: { network: s.networkName },
    body: s.bytes('The job, in CBOR'),
    bytesMax: JOB_BYTES_MAX,
    responses: { 200: s.bytes("The job's result or error, in CBOR") },
    async handler(c) {
      const outcome = await forwardJob(c, c.get('bodyBytes'))
      return c.body(outcome, 200, { 'Content-Type': s.OCTETS })
    },
  },
}

export const server: EdgeFeature = {
  name: 'server',
  routes,
  objects: { BACKENDS: 'BackendMember' },
  settings: BACKEND_SETTINGS,
  ...roomKeyHooks,
}
