// The script of the compute worker, in pages and in processes.

import { serve } from '../../../client/compute/worker.ts'

serve({ square: (number: number) => number * number })
