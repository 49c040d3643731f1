// Resets the module cache between test files that share a process, so that hooks which a helper registers on import apply to every file.

import { afterAll, vi } from 'vitest'

afterAll(() => void vi.resetModules())
