/** The fields of the API's answers that the pages read; /v1/openapi.json has all. This file isn't served. */

export interface Holder {
  ID: string
  Name: string
}

export interface Health {
  Schedulable: boolean
  ControllerRequired: boolean
  ControllersHealthy: number
  ControllersExpected: number
  NodesHealthy: number
  NodesExpected: number
  PluginID: string
}

export interface FoundVolume extends Health {
  ID: string
  Name: string
  Namespace: string
  ExternalID: string
  Provider: string
  AccessMode: string
  AccessModes: string[]
  Capacity: number
  CapacityKnown: boolean
  CreateTime: number
  ModifyTime: number
  ModifyIndex: number
  HeldOn: Holder[] | null
  /** Null for a token that may only list; missing in the answer of release 0.2.0. */
  Overview?: Overview | null
  Readers: number
  Writers: number
  Releasing: number
}

export interface Backup {
  ID: string
  Name: string
  Namespace: string
  SizeBytes: number
  SourceVolumeID: string
  State: string
  Time: number
  VolumeID: string
}

export interface BackupSchedule {
  Every: string
  HasTarget: boolean
  Keep: string
  NotSaved: string
}

export interface Copy {
  Cause: string
  Cure: string
  Holds: boolean
  Loss: string
  NodeID: string
  NodeName: string
  Percent: number | null
  Reason: string
  State: string
}

export interface Copies {
  Copies: Copy[]
  Epoch: number
  ExternalID: string
  ID: string
  Namespace: string
  Registered: boolean
}

export interface Overview {
  Class: string
  Copies?: Copy[]
  Holder: string
  Inconsistent: boolean
  LastBackup?: Backup | null
  LastSnapshot: { CreateTime: number; Name: string; Inconsistent: boolean } | null
  LocalTo: string
  Size: number
  Stuck: string
  TakenBytes?: number | null
  Use: { NearlyFull: boolean; Percent: number; TotalBytes: number; UsedBytes: number } | null
}

export interface VolumeOverview {
  Holders: { AllocationID: string; NodeName: string; Users: unknown[]; Words: string }[]
  Overview: Overview
}

export interface Service {
  Failover: string
  Holder: string
  Namespace: string
  OtherVolumeIDs: string[]
  Problems: Problem[]
  Standbys: Standby[]
  State: string
  VolumeID: string
}

export interface Counts {
  All: number
  Free: number
  InUse: number
  Releasing: number
  Unschedulable: number
}
export interface Found {
  Counts: Counts
  Total: number
  Volumes: FoundVolume[]
}

export interface Claim {
  AllocationID: string
  Mode: number
  NodeID: string
  State: number
}

export interface Allocation {
  ID: string
  Name?: string
  Namespace: string
  NodeID: string
  NodeName?: string
  JobID: string
  TaskGroup?: string
  ClientStatus: string
  DesiredStatus: string
  ClientDescription?: string
  CreateTime?: number
  ModifyTime?: number
  CreateIndex: number
  ModifyIndex: number
}

export interface Topology {
  Segments?: Record<string, string> | null
  [key: string]: unknown
}

export interface Volume extends Health {
  ID: string
  Name: string
  Namespace: string
  ExternalID: string
  Provider: string
  ProviderVersion: string
  AccessMode: string
  AttachmentMode: string
  Allocations: Allocation[]
  Capacity: number
  CloneID: string
  SnapshotID: string
  Context: Record<string, string>
  Parameters: Record<string, string>
  MountOptions: { FSType: string; MountFlags: string[] | null } | null
  RequestedCapabilities: { AccessMode: string; AttachmentMode: string }[] | null
  RequestedCapacityMin: number
  RequestedCapacityMax: number
  RequestedTopologies: { Required: Topology[] | null; Preferred: Topology[] | null } | null
  Topologies: Topology[]
  ReadClaims: Record<string, Claim>
  WriteClaims: Record<string, Claim>
  PastClaims: Record<string, Claim>
  CreateIndex: number
  CreateTime: number
  ModifyIndex: number
  ModifyTime: number
}

export interface Server {
  name: string
  incarnation: string
  raft_address: string
  http_address: string
  version: string
  leader: boolean
  voter: boolean
  status: string
}

export interface Peer {
  server: Server
  match_index: number | null
  lag: number | null
  last_contact: number | null
  snapshot_progress: number | null
}

export interface Member {
  name: string
  version: string
  role: string
  term: number
  leader: string
  last_index: number
  commit_index: number
  applied_index: number
  fsm_index: number
  last_contact: number
  certificate_days?: number | null
  last_sync_seconds: number
  disk_free_bytes: number
  last_backup?: number | null
  schedule?: { every: number; last: number | null } | null
  fault: string
  peers: Peer[]
}

export interface Problem {
  Kind?: string
  Namespace?: string
  NodeID?: string
  PluginID?: string
  Text: string
  VolumeID?: string
}

export interface ClusterHealth {
  Causes?: (Problem & { Effects: number[] })[]
  Details?: Problem[]
  FailureTolerance: number
  Healthy: boolean
  Nodes: { Name: string; Node: Member | null; Why: string }[]
  Problems: string[]
}

export interface PluginItem extends Omit<Health, 'PluginID'> {
  ID: string
  Provider: string
}

export interface Instance {
  Healthy: boolean
  HealthDescription: string
  Provider: string
  ProviderVersion: string
  UpdateTime: string
  NodeInfo?: { ID: string; MaxVolumes: number; AccessibleTopology: Topology | null }
}

export interface Plugin extends PluginItem {
  Version: string
  Controllers: Record<string, Instance>
  Nodes: Record<string, Instance>
}

export interface NodeItem {
  ID: string
  Name: string
  Datacenter: string
  NodeClass: string
  NodePool: string
  Status: string
  Drain: boolean
  SchedulingEligibility: string
  Storage?: { Fenced: boolean; HostVolumes: number; Plugins: Record<string, boolean>; Volumes: number }
  ModifyIndex: number
}

export interface Node extends NodeItem {
  /** Seconds since 1970. */
  StatusUpdatedAt: number
  CSINodePlugins: Record<string, Instance>
  CSIControllerPlugins: Record<string, Instance>
}

/** Only of a node whose agent manages its volumes. */
export interface Operation {
  ID: string
  Kind: string
  ExternalID: string
  NodeID: string
  PluginID: string
  State: string
  Error: string
  Attempt: number
}

export interface HostStatus {
  Attachments: {
    Claims: {
      AllocationID: string
      Error: string
      Mode: string
      Namespace: string
      Path: string
      Released: boolean
      State: string
      VolumeID: string
    }[]
    Error: string
    ExternalID: string
    PluginID: string
    Staged: boolean
    State: string
  }[]
  Draining: boolean
  Fenced: boolean
  Reason: string
  Operations: Operation[]
  Unexpected: { Path: string; PluginID: string; ExternalID: string }[]
}

export interface Token {
  AccessorID: string
  Name: string
  Type: string
  Parent?: string
  Policies: string[] | null
  Roles: { ID: string; Name: string }[] | null
  ExpirationTime: string | null
}

export interface Why {
  Allowed: boolean
  Reason: string
  Rules: { Counts: boolean; Policy: string; Role: string; Rule: string; Says: string }[]
  Besides: { Allowed: boolean; Capability: string; Purpose: string; Reason: string }[]
}

export interface Change {
  By: string
  Fields: { Name: string; Old: unknown; New: unknown }[]
  ID: string
  Index: number
  Namespace: string
  /** The plain words are missing in the answer of release 0.2.0. */
  PlainBy?: string
  PlainSummary?: string
  Summary: string
  Time: string
}

export interface VolumeOperation {
  ID: string
  Kind: string
  State: string
  Step: string
  Namespace: string
  VolumeID: string
  PluginID: string
  Name: string
  CSIName: string
  ExternalID: string
  SnapshotID: string
  Attempt: number
  Error: string
  CreateTime: number
}

export interface Disk {
  Class: string
  ExpandTo: number
}

export interface Snapshot {
  ID: string
  Name: string
  Namespace: string
  PluginID: string
  VolumeID: string
  SourceDeleted: boolean
  OfFormerDisk: boolean
  Inconsistent: boolean
  ExternalSourceVolumeID: string
  SizeBytes: number
  /** Seconds since 1970. */
  CreateTime: number
  IsReady: boolean
  Scheduled: boolean
}

export interface Schedule {
  Every: string
  Keep: string
  Class: string
  LastTime: number
}

export interface VolumeClass {
  Name: string
  Description: string
  PluginID: string
  Namespaces: string[]
  Parameters: Record<string, string>
  SecretKeys: string[]
  Capabilities: { AccessMode: string; AttachmentMode: string }[]
  MountOptions: { FSType: string } | null
  DefaultSize: number
  MaxSize: number
  ModifyIndex: number
  Owner: string
  Group: string
  Mode: string
  Prefix: string
  Failover: string
  DeleteOnRemove: boolean
  SnapshotSchedule: { Every: string; Keep: string } | null
  KeepDeleted: string
  Protected: boolean
}

export interface Facts {
  Protected: boolean
  KeepDeleted: string
}

export interface KeptVolume {
  ID: string
  Namespace: string
  PluginID: string
  ExternalID: string
  Why: string
  InBin: boolean
  Protected: boolean
  Time: number
  DestroyTime: number
  Damaged: boolean
  UsedBytes: number | null
  Error: string
  OperationID: string
}

export interface Usage {
  ID: string
  Namespace: string
  MeasureTime: number
  NearlyFull: boolean
  UsedBytes: number
  AvailableBytes: number
  TotalBytes: number
  UsedInodes: number
  AvailableInodes: number
  TotalInodes: number
}

export interface VolumeUsage {
  Usage: Usage | null
  Abnormal: { NodeID: string; Message: string }[]
}

export interface Storage extends Record<'Volumes' | 'Snapshots' | 'Bin' | 'Kept', Taken> {
  HasFault: boolean
  Limits: { Kind: string; Used: number; Available: number; Percent: number }[]
  MeasureTime: number
  Name: string
  NearlyFull: boolean
  NodeID: string
  NodeName: string
  PluginID: string
  Stale: string
}
interface Taken {
  Bytes: number
  Count: number
  Unmeasured: number
}

export interface TotalUsage {
  Measured: number
  NearlyFull: number
  UsedBytes: number
  TotalBytes: number
  Fullest: Usage[]
}

/** The fields that may be missing are only in the answer about one volume. */
export interface HostVolume {
  ID: string
  Name: string
  Namespace: string
  NodeID: string
  PluginID: string
  State: string
  CapacityBytes: number
  CreateTime: number
  Allocations?: Allocation[]
  Error?: string
  HostPath?: string
  Parameters?: Record<string, string>
  RequestedCapabilities?: { AccessMode: string; AttachmentMode: string }[]
  RequestedCapacityMinBytes?: number
  RequestedCapacityMaxBytes?: number
}

export interface Standby {
  NodeID: string
  NodeName: string
  State: string
  Obstacle: string
  Since: number
}

export interface PausedDeletes {
  Reason: string
  Count: number
  Listed: { Kind: string; Name: string; Namespace: string; VolumeID: string; Why: string }[]
}

export interface Pause {
  Paused: boolean
  Reason: string
  Brake: string
}

export interface Fence {
  ID: string
  NodeID: string
  NodeName: string
  Program: string
  State: string
  Attempt: number
  BegunAt: string | null
  Cause: string
  Proof: string
  Error: string
  Ending: string
}

export interface FenceDevice {
  NodeID: string
  NodeName: string
  Program: string
  Problem: string
  Usable: boolean
  Devices: { Group: number; Program: string }[]
  Checks: { Result: string }[]
}
