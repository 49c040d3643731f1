// Bundles the scripts that run in the devices of the playground and of the Gossip and DHT pages.

import { type Plugin, rolldown } from 'rolldown'
import { root } from './paths.ts'

/**
 * Each script is a single file, so that a device never has to download code from an edge that it
 * has been cut off from.
 */
export async function bundleDevice(
  input: string,
  plugins: readonly Plugin[] = [],
): Promise<Uint8Array> {
  await using bundle = await rolldown({
    cwd: root,
    input,
    platform: 'browser',
    external: /^node:/,
    plugins: [...plugins],
  })

  const { output } = await bundle.generate({ format: 'es', minify: true, codeSplitting: false })
  return Buffer.from(output[0].code)
}
