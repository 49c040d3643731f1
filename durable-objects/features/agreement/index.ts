// The Durable Object class of agreements, and the hook that enforces their bans in rooms.

import type { ObjectFeature } from '../../core/feature.ts'
import { enforceBans } from './room-bans.ts'

export const agreement: ObjectFeature = { name: 'agreement', observeRoom: enforceBans }

export { AgreementLog } from './agreement-log.ts'
