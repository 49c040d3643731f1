// The parts of the answer of GET /network/metrics, and its values as text.

import { count } from '../format.ts'
import type { DeploymentView } from '../monitoring/responses.ts'

export type Metrics = DeploymentView
export type Point = Metrics['points'][number]
export type Goal = Metrics['goals'][number]
export type Alert = Metrics['alerts'][number]
export type Causes = Metrics['refusals']

export const UNKNOWN = '–'
export const percent = (share: number | null) => (share === null ? UNKNOWN : `${count(100 * share)} %`)
export const delay = (ms: number | null) => (ms === null ? UNKNOWN : `${count(ms)} ms`)
