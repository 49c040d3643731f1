// The compute worker, which each bundler has to find and bundle by itself.

import { serve } from 'waypost/compute/worker'

serve({ square: (number) => number * number })
