// Dispatches the `backup`, `restore` and `drill` commands.

import { backup } from './backup.ts'
import { drill } from './drill.ts'
import { type RestoreOptions, restore } from './restore.ts'

interface Options extends RestoreOptions {
  readonly count?: string | undefined
}

export function runRecoveryCommand(
  [command, edge, file]: readonly string[],
  options: Options,
): Promise<void> {
  if (command === 'backup') return backup(edge, file, options.network)
  return command === 'restore' ? restore(edge, file, options) : drill(edge, options.count)
}
