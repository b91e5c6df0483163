// The provisioner of volumes for the tests.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"
)

// provisionerName is the name in the StorageClass.
const provisionerName = "consulcluster.dev/folders"

// folders provisions volumes that are folders of this machine. They have the type `local`, for which the kubelet
// applies the pod's fsGroup. Volumes of the built-in host-path provisioner belong to root, so pods at the Pod Security
// level restricted could not write to them.
type folders struct {
	root string
}

func main() {
	if err := provision(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func provision(arguments []string) error {
	flags := flag.NewFlagSet("provisioner", flag.ContinueOnError)
	kubeconfig := flags.String("kubeconfig", "", "path of the kubeconfig")
	root := flags.String("root", "", "folder for the folders of the volumes")
	if err := flags.Parse(arguments); err != nil {
		return err
	}
	if *root == "" {
		return errors.New("-root is missing: the folder for the folders of the volumes")
	}
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	ctx := context.Background()
	go grow(ctx, client)
	controller.NewProvisionController(ctx, client, provisionerName, folders{*root}, controller.LeaderElection(false)).Run(ctx)
	return nil
}

// grow sets the size of claims to the requested one, like the resizer of a storage driver. A folder has no size limit,
// so only the sizes in the claim and the volume change.
func grow(ctx context.Context, client kubernetes.Interface) {
	for ; ; time.Sleep(time.Second) {
		claims, err := client.CoreV1().PersistentVolumeClaims("").List(ctx, meta.ListOptions{})
		if err != nil {
			continue
		}
		for _, claim := range claims.Items {
			requested := claim.Spec.Resources.Requests[core.ResourceStorage]
			current, bound := claim.Status.Capacity[core.ResourceStorage]
			if !bound || requested.Cmp(current) <= 0 {
				continue
			}
			if err := resize(ctx, client, &claim, requested); err != nil {
				fmt.Fprintf(os.Stderr, "claim %s/%s does not grow: %v\n", claim.Namespace, claim.Name, err)
			}
		}
	}
}

// resize sets the size of the volume before that of the claim, so that a claim is never larger than its volume.
func resize(
	ctx context.Context, client kubernetes.Interface, claim *core.PersistentVolumeClaim, size resource.Quantity,
) error {
	volume, err := client.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, meta.GetOptions{})
	if err != nil {
		return err
	}
	volume.Spec.Capacity[core.ResourceStorage] = size
	if _, err := client.CoreV1().PersistentVolumes().Update(ctx, volume, meta.UpdateOptions{}); err != nil {
		return err
	}
	claim.Status.Capacity[core.ResourceStorage] = size
	_, err = client.CoreV1().PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, claim, meta.UpdateOptions{})
	return err
}

// Provision creates the folder of a volume.
func (f folders) Provision(
	_ context.Context, options controller.ProvisionOptions,
) (*core.PersistentVolume, controller.ProvisioningState, error) {
	if options.SelectedNodeName == "" {
		return nil, controller.ProvisioningFinished, errors.New("the StorageClass must wait for the first consumer: a folder is on one node")
	}
	folder := filepath.Join(f.root, options.PVName)
	if err := os.Mkdir(folder, 0o770); err != nil && !os.IsExist(err) {
		return nil, controller.ProvisioningFinished, fmt.Errorf("cannot create the volume's folder: %w", err)
	}
	return &core.PersistentVolume{
		ObjectMeta: meta.ObjectMeta{Name: options.PVName},
		Spec: core.PersistentVolumeSpec{
			PersistentVolumeReclaimPolicy: *options.StorageClass.ReclaimPolicy,
			AccessModes:                   options.PVC.Spec.AccessModes,
			Capacity: core.ResourceList{
				core.ResourceStorage: options.PVC.Spec.Resources.Requests[core.ResourceStorage],
			},
			PersistentVolumeSource: core.PersistentVolumeSource{
				Local: &core.LocalVolumeSource{Path: folder},
			},
			NodeAffinity: &core.VolumeNodeAffinity{Required: &core.NodeSelector{
				NodeSelectorTerms: []core.NodeSelectorTerm{{
					MatchExpressions: []core.NodeSelectorRequirement{{
						Key:      core.LabelHostname,
						Operator: core.NodeSelectorOpIn,
						Values:   []string{options.SelectedNodeName},
					}},
				}},
			}},
		},
	}, controller.ProvisioningFinished, nil
}

// Delete removes the folder of a volume.
func (f folders) Delete(_ context.Context, volume *core.PersistentVolume) error {
	return os.RemoveAll(filepath.Join(f.root, volume.Name))
}
