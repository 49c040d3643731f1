// The routes of the user directory, and those with which an identity lists and removes its devices,
// or vouches for a newcomer.

import { VOUCHER_SETTINGS } from '../../../protocol/features/users/vouchers.ts'
import type { EdgeFeature } from '../../core/feature.ts'
import { admitUser } from './admission.ts'
import { deviceRoutes } from './devices.ts'
import { enrolmentRoutes } from './enrolment.ts'
import { lookupRoutes } from './lookup.ts'
import { voucherRoutes } from './vouchers.ts'

export { issuedAtMs, userRefusal } from './admission.ts'
export type { DeviceStore } from './devices.ts'
export { getDirectoryShard, invalidateCachedUser } from './directory.ts'
export { enrolWithoutDevice } from './enrolment.ts'
export { isEnrolled } from './lookup.ts'
export { eraseUser, isErased, type Revocation, revokeAccess } from './revocation.ts'

export const users: EdgeFeature = {
  name: 'users',
  routes: { ...lookupRoutes, ...enrolmentRoutes, ...deviceRoutes, ...voucherRoutes },
  settings: VOUCHER_SETTINGS,
  checkRevocation: admitUser,
}
