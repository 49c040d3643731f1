// Downloads the code for direct connections. This file is part of a page's first script.

import { loadCode } from '../base/lazy-code.ts'

export const loadWebRtc = () => loadCode(() => import('./direct-connections.ts'))
