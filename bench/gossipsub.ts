// Installs libp2p, and then compares our gossip with its gossipsub.
//
//   node bench/gossipsub.ts [nodes] [seed]

import { installFolder } from '../scripts/install-folder.ts'

installFolder('bench/competitors')
await import(import.meta.resolve('./competitors/gossipsub.ts'))
