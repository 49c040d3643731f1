// The command `waypost peer`, which runs an always-on peer.

export { runPeerCommand } from '../../client/node/peer/command.ts'
