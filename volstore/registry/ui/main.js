/** The console starts here, with the page for each address. */

import { lifecycleDenialAnywhere } from './rights.js'
import { open } from './shell.js'
import { accessPage } from './pages/access.js'
import { allocation, allocations } from './pages/allocations.js'
import { backups } from './pages/backups.js'
import { bin } from './pages/bin.js'
import { classes, volumeClass } from './pages/classes.js'
import { events } from './pages/events.js'
import { failover } from './pages/failover.js'
import { holders } from './pages/holders.js'
import { hostVolume, hostVolumes } from './pages/host_volumes.js'
import { namespaces } from './pages/namespaces.js'
import { node, nodes } from './pages/nodes.js'
import { operations } from './pages/operations.js'
import { overview } from './pages/overview.js'
import { plugin, plugins } from './pages/plugins.js'
import { change, register } from './pages/register.js'
import { services } from './pages/services.js'
import { snapshots } from './pages/snapshots.js'
import { volume } from './pages/volume.js'
import { volumes } from './pages/volumes.js'

open([
  { name: '', icon: 'overview', title: 'Overview', page: overview },
  { name: 'volumes', icon: 'volumes', title: 'Volumes', page: volumes, detail: volume },
  { name: 'bin', under: 'volumes', icon: 'bin', title: 'Bin', page: bin },
  {
    name: 'host-volumes',
    ofHosts: true,
    under: 'volumes',
    icon: 'hostVolumes',
    title: 'Host volumes',
    page: hostVolumes,
    detail: hostVolume,
  },
  { name: 'operations', ofHosts: true, under: 'volumes', icon: 'operations', title: 'Operations', page: operations },
  { name: 'services', ofHosts: true, icon: 'services', title: 'Services', page: services },
  { name: 'failover', ofHosts: true, under: 'services', icon: 'failover', title: 'Failover', page: failover },
  { name: 'snapshots', ofHosts: true, icon: 'snapshots', title: 'Snapshots', page: snapshots },
  { name: 'backups', ofHosts: true, icon: 'backups', title: 'Backups', page: backups },
  { name: 'classes', ofHosts: true, icon: 'classes', title: 'Classes', page: classes, detail: volumeClass },
  { name: 'nodes', ofHosts: true, icon: 'nodes', title: 'Nodes', page: nodes, detail: node },
  { name: 'holders', ofHosts: true, under: 'nodes', icon: 'holders', title: 'Who holds what', page: holders },
  { name: 'plugins', under: 'nodes', icon: 'plugins', title: 'Plugins', page: plugins, detail: plugin },
  {
    name: 'allocations',
    ofHosts: true,
    under: 'nodes',
    unlisted: true,
    icon: 'allocations',
    title: 'Allocations',
    page: allocations,
    detail: allocation,
  },
  { name: 'events', icon: 'events', title: 'Events', page: events },
  { name: 'access', icon: 'access', title: 'Access', page: accessPage },
  { name: 'namespaces', under: 'access', icon: 'namespaces', title: 'Namespaces', page: namespaces },
  {
    name: 'register',
    under: 'volumes',
    unlisted: true,
    icon: '',
    title: 'Register',
    page: register,
    detail: change,
    denied: lifecycleDenialAnywhere,
  },
])
