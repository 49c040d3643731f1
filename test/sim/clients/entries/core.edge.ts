// The edge for simulations of the core, which has only rooms. This file is bundled with the
// product, and its exports are an `EdgeCode` (workerd.ts). Features add to `routes` and `objects`.

import { SignalingRoom } from '../../../../durable-objects/core/rooms/signaling-room.ts'
import { checkRoute } from '../../../../workers/core/route-checks.ts'
import { bootstrapRoute } from '../../../../workers/core/routes/bootstrap.ts'
import { roomRoutes } from '../../../../workers/core/routes/rooms.ts'
import { settings } from '../../../../workers/core/settings/settings.ts'
import { bareWorker } from '../bare-worker.ts'

export const routes = { ...roomRoutes, 'GET /v1/bootstrap': bootstrapRoute([]) }
export const worker = bareWorker({ routes, settings, checkRoute })
export const objects = { ROOMS: SignalingRoom }
