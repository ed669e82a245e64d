/** The API's answers. `make docs` writes this file from /v1/openapi.json, so don't edit it. It isn't served. */

export interface AclTokenView {
  AccessorID: string
  CreateIndex: number
  CreateTime: string
  ExpirationTTL: string
  ExpirationTime: string | null
  Global: boolean
  Hash: string
  ModifyIndex: number
  Name: string
  NodeID?: string
  Parent?: string
  Policies: string[] | null
  Roles: LinkView[] | null
  SecretID?: string
  Type: string
  Warnings?: string
}

export interface AllocationView {
  ClientDescription: string | null
  ClientStatus: string
  CreateIndex: number
  CreateTime: number | null
  DesiredStatus: string
  ID: string
  JobID: string
  ModifyIndex: number
  ModifyTime: number | null
  Name: string | null
  Namespace: string
  NodeID: string
  NodeName: string | null
  TaskGroup: string | null
}

export interface AtStakeView {
  Kind: string
  Name: string
  Namespace: string
  VolumeID: string
  Why: string
}

export interface AttachedVolumeView {
  AccessMode: string
  Allocations: Record<string, unknown>[]
  AttachmentMode: string
  Capacity: number
  CloneID: string
  Context: Record<string, string>
  ControllerRequired: boolean
  ControllersExpected: number
  ControllersHealthy: number
  CreateIndex: number
  CreateTime: number
  ExternalID: string
  ID: string
  Meta?: Record<string, string>
  ModifyIndex: number
  ModifyTime: number
  MountOptions: MountOptionsView
  Name: string
  Namespace: string
  NodesExpected: number
  NodesHealthy: number
  Parameters: Record<string, string>
  PastClaims: Record<string, ClaimView>
  PluginID: string
  Provider: string
  ProviderVersion: string
  ReadAllocs: Record<string, null>
  ReadClaims: Record<string, ClaimView>
  RequestedCapabilities: CapabilityView[] | null
  RequestedCapacityMax: number
  RequestedCapacityMin: number
  RequestedTopologies: TopologyRequestView | null
  ResourceExhausted: string
  Schedulable: boolean
  Secrets: null
  SnapshotID: string
  Topologies: Record<string, unknown>[]
  Version: string
  WriteAllocs: Record<string, null>
  WriteClaims: Record<string, ClaimView>
  Attachments?: VolumeAttachmentView[]
}

export interface AttachmentStatusView {
  Claims: TargetStatusView[]
  Error: string
  ExternalID: string
  Namespace: string
  PluginID: string
  Staged: boolean
  State: string
  VolumeID: string
}

export interface BackupSchedule {
  to: string
  every: number
  keep: number
  last: number | null
  fault: string
  problems: string[]
}

export interface BackupScheduleView {
  Every: string
  Exclude: string[]
  HasTarget: boolean
  IsOwn: boolean
  Keep: string
  Last: VolumeBackupView | null
  LastReliable: VolumeBackupView | null
  Namespace: string
  NotSaved: string
  Pause: string
  Problems: string[]
  Thinning: string
  VolumeID: string
  WhyInconsistent: string
}

export interface BackupTargetView {
  At: string
  Bandwidth: number
  BeganEmpty: string[]
  Cluster: string
  Damaged: Record<string, string>
  Every: string
  IsRead: boolean
  Keep: string
  ModifyIndex: number
  Namespace: string
  OtherNamespaces: string[]
  ReadOnly: boolean
  Risks: string[]
  SecretKeys: string[]
  Target: string
  Thinning: string
}

export interface CallStatusView {
  Attempt: number
  Code: string
  Error: string
  Executor: string
  ExternalID: string
  ID: string
  Kind: string
  NodeID: string
  PluginID: string
  State: string
}

export interface CapabilityView {
  AccessMode: string
  AttachmentMode: string
}

export interface CauseView {
  Count: number
  Cure: string
  Effects: number[]
  ID: string
  Kind: string
  Namespace: string
  NodeID: string
  PluginID: string
  Text: string
  VolumeID: string
  Weight: string
}

export interface ChangeView {
  By: string
  Cause: string
  Failover: string
  Fields: FieldView[]
  GapBefore: boolean
  Holder: string
  ID: string
  Incident: string
  Index: number
  Namespace: string
  PlainBy: string
  PlainSummary: string
  Summary: string
  Time: string
  Who: WhoView | null
}

export interface CheckView {
  Error: string
  NodeID: string
  NodeName: string
  Result: string
  Time: string | null
}

export interface ClaimHolderView {
  AllocationID: string
  Leaving: boolean
  NodeID: string
  NodeName: string
  Users: UserView[]
  Words: string
  Writes: boolean
}

export interface ClaimView {
  AllocationID: string
  Holder?: string
  Mode: number
  NodeID: string
  Number?: number
  State: number
}

export interface ClassMountOptionsView {
  FSType: string
  MountFlags: string[]
}

export interface ClassTopologiesView {
  Preferred: SegmentsView[]
  Required: SegmentsView[]
}

export interface ClassView {
  BackupPause: string
  Capabilities: CapabilityView[]
  CreateIndex: number
  DefaultSize: number
  DeleteOnRemove: boolean
  Description: string
  Failover: string
  Group: string
  KeepDeleted: string
  MaxSize: number
  Mode: string
  ModifyIndex: number
  MountOptions: ClassMountOptionsView | null
  Name: string
  Namespaces: string[]
  Owner: string
  Parameters: Record<string, string>
  PluginID: string
  Prefix: string
  Protected: boolean
  SecretKeys: string[]
  SnapshotParameters: Record<string, string>
  SnapshotSchedule: ScheduleView | null
  Topologies: ClassTopologiesView | null
}

export interface ClusterHealthView {
  Causes: CauseView[]
  Details: ProblemView[]
  FailureTolerance: number
  Healthy: boolean
  Nodes: ServerHealthView[]
  Notices: ProblemView[]
  Problems: string[]
  Warnings: string[]
}

export interface ComparisonView {
  DifferingBytes: number
  Pending: string
  Result: string
  Time: number
}

export interface ConditionView {
  Message: string
  NodeID: string
}

export interface ConstraintView {
  LTarget: string
  Operand: string
  RTarget: string
}

export interface ControllerInfoView {
  SupportsAttachDetach: boolean
  SupportsClone: boolean
  SupportsCondition: boolean
  SupportsCreateDelete: boolean
  SupportsCreateDeleteSnapshot: boolean
  SupportsExpand: boolean
  SupportsGet: boolean
  SupportsGetCapacity: boolean
  SupportsListSnapshots: boolean
  SupportsListVolumes: boolean
  SupportsListVolumesAttachedNodes: boolean
  SupportsReadOnlyAttach: boolean
}

export interface CopiesView {
  Comparison: ComparisonView
  Copies: CopyView[]
  Epoch: number
  ExternalID: string
  ID: string
  Namespace: string
  Registered: boolean
}

export interface CopyView {
  Address: string
  Cause: string
  Cure: string
  CurrentUntil: number
  Fault: string
  Holds: boolean
  ID: string
  Leaving: boolean
  Loss: string
  NodeID: string
  NodeName: string
  Percent: number | null
  Reason: string
  State: string
}

export interface CountsView {
  All: number
  Free: number
  InUse: number
  Releasing: number
  Unschedulable: number
}

export interface DiskView {
  CSIName: string
  CanDelete: boolean
  Class: string
  ExpandError: string
  ExpandTo: number
  Operations: OperationView[]
  Root: Root | null
}

export interface DrainStrategyView {
  Deadline: number
  ForceDeadline: string
  IgnoreSystemJobs: boolean
  StartedAt: string
}

export interface FactsView {
  Facts: Record<string, boolean | string>
  ID: string
  KeepDeleted: string
  Namespace: string
  Protected: boolean
  TimeInBin: string
}

export interface FailedOverView {
  IsRunning: boolean
  Text: string
}

export interface FailoverView {
  Brake: string
  Paused: boolean
  Reason: string
}

export interface FenceDeviceView {
  Checks: CheckView[]
  CreateIndex: number
  Devices: SwitchView[]
  ModifyIndex: number
  NodeID: string
  NodeName: string
  OptionNames: string[]
  PowerOn: boolean
  Problem: string
  Program: string
  Usable: boolean
}

export interface FenceView {
  Attempt: number
  BegunAt: string | null
  Cause: string
  CreateIndex: number
  EndedAt: string | null
  Ending: string
  Error: string
  Executor: string
  ID: string
  ModifyIndex: number
  NodeID: string
  NodeName: string
  OffAt: string | null
  PowerOn: string
  Program: string
  Proof: string
  State: string
}

export interface FieldView {
  Name: string
  New: unknown
  Old: unknown
}

export interface FingerprintView {
  AllocID: string
  ControllerInfo?: ControllerInfoView
  HealthDescription: string
  Healthy: boolean
  NodeInfo?: NodeInfoView
  PluginID: string
  Provider: string
  ProviderVersion: string
  RequiresControllerPlugin: boolean
  RequiresTopologies: boolean
  UpdateTime: string
}

export interface FormerView {
  name: string
  address: string
  settled: boolean
  answers: boolean
  retired: boolean
  obstacle: string
}

export interface FoundVolumeView {
  AccessMode: string
  AccessModes: string[]
  Capacity: number
  CapacityKnown: boolean
  ControllerRequired: boolean
  ControllersExpected: number
  ControllersHealthy: number
  CreateIndex: number
  CreateTime: number
  ExternalID: string
  HeldOn: HolderView[] | null
  ID: string
  Meta: Record<string, string>
  ModifyIndex: number
  ModifyTime: number
  Name: string
  Namespace: string
  NodesExpected: number
  NodesHealthy: number
  OnlyListed: boolean
  Overview: OverviewView | null
  PluginID: string
  Provider: string
  Readers: number
  Releasing: number
  Schedulable: boolean
  Writers: number
}

export interface FoundVolumesView {
  Counts: CountsView
  Total: number
  Volumes: FoundVolumeView[]
}

export interface HolderView {
  ID: string
  Name: string
}

export interface HostStatusView {
  Attachments: AttachmentStatusView[]
  Draining: boolean
  Fenced: boolean
  NodeID: string
  Operations: CallStatusView[]
  Reason: string
  Revoked: Revoked[]
  Unexpected: Unexpected[]
}

export interface HostVolumeView {
  Allocations?: Record<string, unknown>[]
  CapacityBytes: number
  Constraints?: ConstraintView[]
  CreateIndex: number
  CreateTime: number
  Error?: string
  HostPath: string
  ID: string
  ModifyIndex: number
  ModifyTime: number
  Name: string
  Namespace: string
  NodeID: string
  NodePool: string
  Parameters?: Record<string, string>
  PluginID: string
  RequestedCapabilities: CapabilityView[]
  RequestedCapacityMaxBytes: number
  RequestedCapacityMinBytes: number
  State: string
}

export interface JobDescriptionView {
  Expected: number
  ID: string
  Namespace: string
}

export interface JudgedRuleView {
  Counts: boolean
  Policy: string
  Role: string
  Rule: string
  Says: string
}

export interface KeptVolumeView {
  CanDelete: boolean
  Capacity: number
  Class: string
  CreateIndex: number
  Damaged: boolean
  DestroyTime: number
  Error: string
  ExternalID: string
  ID: string
  InBin: boolean
  KeepDeleted: string
  Lost: boolean
  Meta?: Record<string, string>
  ModifyIndex: number
  Name: string
  Namespace: string
  OnlyListed: boolean
  OperationID: string
  PluginID: string
  Protected: boolean
  Time: number
  TimeInBin: string
  UsedBytes: number | null
  Why: string
}

export interface LastDrainView {
  AccessorID: string
  Meta: Record<string, string> | null
  StartedAt: string
  Status: string
  UpdatedAt: string
}

export interface LastSnapshotView {
  CreateTime: number
  Inconsistent: boolean
  Name: string
}

export interface LimitView {
  Available: number
  Kind: string
  Percent: number
  Used: number
}

export interface LinkView {
  ID: string
  Name: string
}

export interface MountOptionsView {
  FSType: string
  MountFlags: string[] | null
}

export interface NeedView {
  Allowed: boolean
  Capability: string
  Purpose: string
  Reason: string
}

export interface NodeInfoView {
  AccessibleTopology: Record<string, unknown> | null
  ID: string
  MaxVolumes: number
  RequiresNodeStageVolume: boolean
  SupportsCondition: boolean
  SupportsExpand: boolean
  SupportsStats: boolean
}

export interface NodeItem {
  Address: string
  Attributes?: Record<string, string>
  CreateIndex: number
  Datacenter: string
  Drain: boolean
  Drivers: Record<string, unknown> | null
  HostVolumes: Record<string, SeenVolumeView> | null
  ID: string
  LastDrain: LastDrainView | null
  ModifyIndex: number
  Name: string
  NodeClass: string
  NodePool: string
  NodeResources?: Record<string, unknown>
  ReservedResources?: Record<string, unknown>
  SchedulingEligibility: string
  Status: string
  StatusDescription: string
  Storage?: NodeStorageView
  Version: string
}

export interface NodeStorageView {
  Fenced: boolean
  HostVolumes: number
  Plugins: Record<string, boolean>
  Volumes: number
}

export interface NodeView {
  Attributes: Record<string, string>
  CSIControllerPlugins: Record<string, FingerprintView>
  CSINodePlugins: Record<string, FingerprintView>
  CgroupParent: string
  CreateIndex: number
  Datacenter: string
  Drain: boolean
  DrainStrategy: DrainStrategyView | null
  Drivers: Record<string, unknown> | null
  Events: null
  GCVolumesOnNodeGC: boolean
  HTTPAddr: string
  HostNetworks: Record<string, unknown> | null
  HostVolumes: Record<string, SeenVolumeView> | null
  ID: string
  LastDrain: LastDrainView | null
  Links: Record<string, string> | null
  Meta: Record<string, string>
  ModifyIndex: number
  Name: string
  NodeClass: string
  NodeMaxAllocs: number
  NodePool: string
  NodeResources: Record<string, unknown>
  Reserved: Record<string, unknown>
  ReservedResources: Record<string, unknown>
  Resources: Record<string, unknown>
  SchedulingEligibility: string
  SecretID: string
  Status: string
  StatusDescription: string
  StatusUpdatedAt: number
  TLSEnabled: boolean
}

export interface OldestBackupView {
  Namespace: string
  Time: number
  VolumeID: string
}

export interface OperationView {
  Attempt: number
  CSIName: string
  Code: string
  CreateIndex: number
  CreateTime: number
  DoneBytes: number
  Error: string
  Executor: string
  ExternalID: string
  FollowedBy: string
  ID: string
  Kind: string
  ModifyIndex: number
  ModifyTime: number
  Name: string
  Namespace: string
  Notes: string[]
  PluginID: string
  SnapshotID: string
  State: string
  Step: string
  TotalBytes: number
  VolumeID: string
}

export interface OtherCluster {
  cluster_id: string
  servers: string[]
  is_rival: boolean
}

export interface OverviewView {
  Class: string
  Comparison: ComparisonView | null
  Copies: CopyView[]
  Holder: string
  ID: string
  Inconsistent: boolean
  LastBackup: VolumeBackupView | null
  LastSnapshot: LastSnapshotView | null
  LocalTo: string
  Namespace: string
  OnlyListed: boolean
  Protected: boolean
  Readers: number
  Size: number
  Stuck: string
  TakenBytes: number | null
  Use: UseView | null
  Writers: number
}

export interface PausedDeletesView {
  Claims: string
  Count: number
  Digest: string
  Listed: AtStakeView[]
  Reason: string
}

export interface PeerView {
  server: ServerView
  match_index: number | null
  lag: number | null
  last_contact: number | null
  snapshot_progress: number | null
  refused: string
  obstacle: string
  lag_seconds: number | null
}

export interface PluginItem {
  ControllerRequired: boolean
  ControllersExpected: number
  ControllersHealthy: number
  CreateIndex: number
  ID: string
  ModifyIndex: number
  NodesExpected: number
  NodesHealthy: number
  OnlyListed: boolean
  Provider: string
  Schedulable: boolean
}

export interface PluginView {
  Allocations: Record<string, unknown>[] | null
  ControllerJobs: Record<string, Record<string, JobDescriptionView>>
  ControllerRequired: boolean
  Controllers: Record<string, FingerprintView>
  ControllersExpected: number
  ControllersHealthy: number
  CreateIndex: number
  CreateTime: number
  ID: string
  ModifyIndex: number
  ModifyTime: number
  NodeJobs: Record<string, Record<string, JobDescriptionView>>
  Nodes: Record<string, FingerprintView>
  NodesExpected: number
  NodesHealthy: number
  OnlyListed: boolean
  Provider: string
  Registered: boolean
  Schedulable: boolean
  Version: string
}

export interface ProblemView {
  Count: number
  Cure: string
  ID: string
  Kind: string
  Namespace: string
  NodeID: string
  PluginID: string
  Text: string
  VolumeID: string
  Weight: string
}

export interface Revoked {
  ExternalID: string
  PluginID: string
}

export interface Root {
  Group: string
  Mode: string
  Owner: string
  Subdirectory: string
}

export interface SafetyView {
  BackedUp: number
  CanFailOver: number
  FailedOver: FailedOverView[]
  OldestBackup: OldestBackupView | null
  Replicated: number
  Running: number
  Services: number
  TwoCopies: number
  Volumes: number
}

export interface ScheduleView {
  Every: string
  Keep: string
}

export interface SeenVolumeView {
  ID: string
  Name: string
  Path: string
  ReadOnly: boolean
}

export interface SegmentsView {
  Segments: Record<string, string>
}

export interface ServerHealthView {
  Answers: boolean
  Name: string
  Node: ServerStatus | null
  Why: string
}

export interface ServerStatus {
  name: string
  cluster_id: string
  version: string
  role: string
  term: number
  leader: string
  first_index: number
  last_index: number
  commit_index: number
  applied_index: number
  snapshot_index: number
  fsm_index: number
  digest: string
  last_contact: number
  last_sync_seconds: number
  disk_free_bytes: number
  fault: string
  peers: PeerView[]
  log_fault: string
  log_dropped: number
  caught_up: boolean
  disk_bytes: number
  disk_free_inodes: number
  disk_inodes: number
  has_reserve: boolean
  certificate_days: number | null
  expiring_authority: string
  revoked_callers: string[]
  data_key: string
  backup_key: string
  last_backup: number | null
  schedule: BackupSchedule | null
  advertised: string
  started: number | null
  listens: string
  snapshot_fault: string
  join_waits: string
  last_sync_age: number
  renews: boolean
  renewal_fault: string
  safeguards: Record<string, string>
  heartbeat_interval: number
  election_timeout_min: number
  slow_syncs: number
  election_timeout_max: number
  notify_program: string
  notify_faults: Record<string, string>
  reload_fault: string
  authorities: string[]
  authority: string
  timer_backup: number | null
  datacenter: string
  settings: Record<string, string>
  former: FormerView[]
  may_be_rehearsal: boolean
  stopped_by: OtherCluster | null
}

export interface ServerView {
  name: string
  incarnation: string
  raft_address: string
  http_address: string
  version: string
  leader: boolean
  voter: boolean
  status: string
  machine: string[]
  answers: boolean
  site: string
  learner: boolean
}

export interface ServiceView {
  DesiredState: string
  Failover: string
  Holder: string
  Namespace: string
  OtherVolumeIDs: string[]
  Problems: ProblemView[]
  Standbys: StandbyView[]
  State: string
  VolumeCreateIndex: number
  VolumeID: string
  WaitsFor: string
  WhyNoFailover: string
}

export interface SnapshotView {
  Class: string
  CreateIndex: number
  CreateTime: number
  ExternalSourceVolumeID: string
  ID: string
  Inconsistent: boolean
  IsReady: boolean
  ModifyIndex: number
  Name: string
  Namespace: string
  OfFormerDisk: boolean
  Parameters: Record<string, string> | null
  PluginID: string
  Scheduled: boolean
  Secrets: Record<string, string> | null
  SizeBytes: number
  SourceCapacity: number
  SourceDeleted: boolean
  SourceVolumeID: string
  VolumeID: string
}

export interface SpaceTakenView {
  Bytes: number
  Count: number
  Unmeasured: number
}

export interface StandbyView {
  CreateIndex: number
  Difference: string
  HolderID: string
  ID: string
  IsFailing: boolean
  ModifyIndex: number
  Namespace: string
  NodeID: string
  NodeName: string
  Obstacle: string
  Place: number
  Since: number
  State: string
  Unready: string
  VolumeID: string
}

export interface StorageView {
  Bin: SpaceTakenView
  HasFault: boolean
  Kept: SpaceTakenView
  Limits: LimitView[]
  MeasureTime: number
  Name: string
  NearlyFull: boolean
  NodeID: string
  NodeName: string
  PluginID: string
  Snapshots: SpaceTakenView
  Stale: string
  Volumes: SpaceTakenView
}

export interface SwitchView {
  Group: number
  NeverSuspended: boolean
  OffSeconds: number
  OptionNames: string[]
  Program: string
  StatusSeconds: number
}

export interface TargetStatusView {
  AllocationID: string
  Error: string
  Mode: string
  Namespace: string
  Path: string
  Released: boolean
  State: string
  VolumeID: string
}

export interface TopologyRequestView {
  Preferred: Record<string, unknown>[] | null
  Required: Record<string, unknown>[] | null
}

export interface TotalUsageView {
  Fullest: UsageView[]
  Measured: number
  NearlyFull: number
  TotalBytes: number
  UsedBytes: number
}

export interface Unexpected {
  Path: string
  PluginID: string
  ExternalID: string
  AllocationID: string
}

export interface UsageView {
  ID: string
  MeasureTime: number
  Namespace: string
  NearlyFull: boolean
  NodeID: string
  AvailableBytes: number
  AvailableInodes: number
  TotalBytes: number
  TotalInodes: number
  UsedBytes: number
  UsedInodes: number
}

export interface UseView {
  NearlyFull: boolean
  Percent: number
  TotalBytes: number
  UsedBytes: number
}

export interface UserView {
  Kind: string
  Name: string
  Path: string
}

export interface VolumeAttachmentView {
  NodeID: string
  OperationID: string
  Staged: boolean
  State: string
}

export interface VolumeBackupView {
  AppendOnly: boolean
  Capacity: number
  Class: string
  Cluster: string
  Files: number
  Folder: string
  ID: string
  Name: string
  Namespace: string
  SizeBytes: number
  SourceVolumeID: string
  State: string
  Time: number
  VolumeCreateIndex: number
  VolumeID: string
}

export interface VolumeOverviewView {
  Holders: ClaimHolderView[]
  Overview: OverviewView
  PoolWarning: string
}

export interface VolumeScheduleView {
  Class: string
  Every: string
  Keep: string
  LastTime: number
  ModifyIndex: number
  Namespace: string
  Problem: string
  VolumeID: string
}

export interface VolumeUsageView {
  Abnormal: ConditionView[]
  Usage: UsageView | null
}

export interface WaiterView {
  Holder: string
  Mode: string
}

export interface WaitersView {
  Count: number
  First: WaiterView[]
}

export interface WhoView {
  AccessorID: string
  Name: string
  NodeID: string
}

export interface WhyView {
  AccessorID: string
  Allowed: boolean
  Besides: NeedView[]
  Capability: string
  Namespace: string
  Reason: string
  Rules: JudgedRuleView[]
  Volume: string
}
