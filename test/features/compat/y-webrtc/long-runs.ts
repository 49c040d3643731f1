// The long runs for y-webrtc: a test with eight pages, 20,000 hostile frames, and slow readers.

import { compatRuns } from '../../../support/compat/shared-runs.ts'
import { app, wire } from './library.ts'

export const runs = compatRuns(wire, app)
