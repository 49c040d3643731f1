// The edge Worker, modified to log a line whenever a y-webrtc object runs.

import { CompatObject as Original } from '../../../../workers/index.ts'
import { loggedObject } from '../../../support/edge/logged-object.ts'

export { default } from '../../../../workers/index.ts'
export const CompatObject = loggedObject(Original)
