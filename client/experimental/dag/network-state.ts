// Opens the *network state*, a built-in DAG in which the members of an agreement record their
// topology. protocol/experimental/dag/network-state.ts has its rules, and topology-reporter.ts
// appends what this node observes.

import { applyChange, isValidChange } from '../../../protocol/experimental/dag/network-state.ts'
import { type CallOptions, checkOptions, getFeatureHost } from '../../host/index.ts'
import { getAgreementAccess } from '../agreement/index.ts'
import type { NetworkState, NetworkStateOptions } from './api.ts'
import { type AnyAgreement, openDag } from './open-dag.ts'
import { TopologyReporter } from './topology-reporter.ts'

/**
 * Opens the DAG `waypost/network`, in which the members record which of them are online and which
 * links they have. This node then reports its own links, so all members learn the topology.
 *
 * @example
 * const network = await openNetworkState(agreement, { capabilities: ['relay'] })
 * network.on('final', ({ value, isAccepted }) => isAccepted && console.log(value.type, value.peer))
 */
export async function openNetworkState(
  agreement: AnyAgreement,
  options: NetworkStateOptions = {},
): Promise<NetworkState> {
  const access = getAgreementAccess(agreement, 'openNetworkState')
  checkOptions('openNetworkState', options, ['capabilities', 'timeoutMs', 'signal'])

  const { capabilities = [], ...limits } = options
  const host = getFeatureHost(access.waypost, 'dag')
  const { self } = host

  const announcement = { type: 'node-joined', peer: self.id, capabilities } as const
  if (!isValidChange({ author: self.id, value: announcement })) {
    throw new TypeError(
      'openNetworkState: capabilities must be strings, of up to 900 bytes in total',
    )
  }

  const rules = { validate: isValidChange, apply: applyChange }
  const dag = await openDag(agreement, 'waypost/network', { ...limits, ...rules })

  const reporter = new TopologyReporter(host, access, dag, announcement)

  const leave = async (callOptions?: CallOptions) => {
    reporter.stop()

    try {
      await dag.append({ type: 'node-left', peer: self.id, isGraceful: true }, callOptions)
    } finally {
      await dag.close()
    }
  }

  return Object.assign(dag, { leave })
}
