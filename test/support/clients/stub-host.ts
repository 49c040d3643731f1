// For tests that run one of a feature's classes with a hand-made host.

import { onTestFinished } from 'vitest'
import type { FeatureHost } from '../../../client/host/index.ts'
import { connect } from './connect.ts'

/** Nothing listens at this address. */
const NO_EDGE = 'http://127.0.0.1:1'

/**
 * Returns a host that has only the given members. It belongs to an idle client, so `getLinks(host)`
 * and its like work, and a test can spy on what they return.
 */
export async function stubHost(
  members: Partial<Record<keyof FeatureHost, object>>,
): Promise<FeatureHost> {
  const waypost = await connect(NO_EDGE, { features: [] })
  onTestFinished(() => waypost.close())

  return { waypost, ...members } as FeatureHost
}
