// The `backup`, `restore` and `drill` commands.

export { backup } from './backup.ts'
export { drill } from './drill.ts'
export { restore } from './restore.ts'
